/** Remembers the pending writes that a failover could take without a later commit, so that they can be stored again (P32). */
import type { TaskWrites } from "../../storage/checkpoint/saver.ts";

/** Keeps each request far below any size limit. */
export const maxRepeatedBytes = 65_536;

export class SavedWrites {
  /** Oldest first. */
  readonly #byKey: Map<string, TaskWrites> = new Map();

  add(writes: readonly TaskWrites[]): void {
    this.remove(writes);
    for (const write of writes) this.#byKey.set(keyOf(write), write);
  }

  /** Returns the latest write with the same checkpoint, task and kind. */
  find(write: TaskWrites): TaskWrites | undefined {
    return this.#byKey.get(keyOf(write));
  }

  remove(writes: readonly TaskWrites[]): void {
    for (const write of writes) this.#byKey.delete(keyOf(write));
  }

  /** Forgets the writes that a new checkpoint in the namespace makes obsolete. */
  removeNamespace(ns: string): void {
    for (const [key, write] of this.#byKey) if (ns === "" || write.ns === ns) this.#byKey.delete(key);
  }

  /** Leaves out the writes that have been replaced or forgotten. */
  selectCurrent(writes: readonly TaskWrites[]): TaskWrites[] {
    return writes.filter((write) => this.find(write) === write);
  }

  list(): TaskWrites[] {
    return [...this.#byKey.values()];
  }
}

export function totalBytes(writes: readonly TaskWrites[]): number {
  return writes.reduce((sum, { data }) => sum + data.length, 0);
}

/** Returns at least one batch. */
export function splitIntoBatches(writes: readonly TaskWrites[]): TaskWrites[][] {
  const batches: TaskWrites[][] = [[]];
  let bytes = 0;
  for (const write of writes) {
    if (bytes > 0 && bytes + write.data.length > maxRepeatedBytes) {
      batches.push([]);
      bytes = 0;
    }
    bytes += write.data.length;
    batches.at(-1)!.push(write);
  }
  return batches;
}

function keyOf({ ns, checkpointId, taskId, kind }: TaskWrites): string {
  return `${kind} ${ns} ${checkpointId} ${taskId}`;
}
