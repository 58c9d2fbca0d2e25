/** Applies a commit to a cached checkpoint, giving the same result as reading it back from the saver. */

import { compareWrites } from "./code-point-order.ts";
import { getOwn } from "./codec/own-property-access.ts";
import type { EncodedValues, NewCheckpoint, TaskWrites } from "./commit-types.ts";
import type { Commit, StoredCheckpoint } from "./saver.ts";

/** Returns undefined if the commit references data that `before` does not contain. */
export function applyCommitToCheckpoint(
  before: StoredCheckpoint | undefined,
  commit: Commit,
): StoredCheckpoint | undefined {
  const { checkpoint, writes = [], fence, seq } = commit;
  if (checkpoint?.ns !== "") return before && withWrites(before, writes);
  const { changes = {}, ...own } = checkpoint;
  const values = resolveValues(checkpoint, seq, before);
  const pieces = resolveDeltas(checkpoint, changes, seq, before);
  if (!values || !pieces) return undefined;
  const { threadId, epoch } = fence;
  return withWrites({ checkpoint: { ...own, values, pieces, threadId, seq, epoch }, writes: [] }, writes);
}

/** Merges in the pending writes that belong to this checkpoint. */
export function withWrites(stored: StoredCheckpoint, writes: readonly TaskWrites[]): StoredCheckpoint {
  const { ns, checkpointId } = stored.checkpoint;
  const matching = writes.filter((write) => write.ns === ns && write.checkpointId === checkpointId);
  if (matching.length === 0) return stored;
  const byTask = new Map<string, TaskWrites>();
  for (const write of stored.writes.concat(matching)) byTask.set(`${write.kind} ${write.taskId}`, write);
  return { ...stored, writes: [...byTask.values()].sort(compareWrites) };
}

function resolveValues(
  { versions, values }: NewCheckpoint,
  seq: number,
  before: StoredCheckpoint | undefined,
): EncodedValues | undefined {
  const all: [string, Uint8Array][] = [];
  for (const [channel, version] of Object.entries(versions)) {
    const same = before && getOwn(before.checkpoint.versions, channel) === version;
    const bytes =
      version === seq ? getOwn(values, channel) : same ? getOwn(before.checkpoint.values, channel) : undefined;
    if (!bytes) return undefined;
    all.push([channel, bytes]);
  }
  return Object.fromEntries(all);
}

function resolveDeltas(
  { deltas = {} }: NewCheckpoint,
  changes: EncodedValues,
  seq: number,
  before: StoredCheckpoint | undefined,
): Readonly<Record<string, readonly Uint8Array[]>> | undefined {
  const all: [string, Uint8Array[]][] = [];
  for (const [channel, seqs] of Object.entries(deltas)) {
    const listed = getOwn(before?.checkpoint.deltas ?? {}, channel) ?? [];
    const known = getOwn(before?.checkpoint.pieces ?? {}, channel) ?? [];
    const pieces = seqs.map((at) => (at === seq ? getOwn(changes, channel) : known[listed.indexOf(at)]));
    if (pieces.includes(undefined)) return undefined;
    all.push([channel, pieces as Uint8Array[]]);
  }
  return Object.fromEntries(all);
}
