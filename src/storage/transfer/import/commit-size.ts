import type { NewCheckpoint, TaskWrites } from "../../checkpoint/saver.ts";

/** Returns the total size in bytes of a commit's body, values, deltas and writes. */
export function commitSize({ values, changes = {}, body }: NewCheckpoint, writes: readonly TaskWrites[]): number {
  const all = [body, ...Object.values(values), ...Object.values(changes), ...writes.map(({ data }) => data)];
  return all.reduce((sum, { length }) => sum + length, 0);
}
