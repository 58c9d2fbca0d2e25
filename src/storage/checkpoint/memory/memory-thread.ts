/** The memory saver's representation of a thread: its head, checkpoints and pending writes. */

import { noHead } from "../../../run/store/thread-claim-types.ts";
import { compareWrites } from "../code-point-order.ts";
import { collectChannelData, fromSeqRanges, type SeqRanges, toSeqRanges } from "../deltas/channel-commit-references.ts";
import { type HistoryRow, type PrunePlan, stripCheckpoint } from "../prune-plan.ts";
import type { Checkpoint, Fence, NewCheckpoint, StoredCheckpoint, TaskWrites, ThreadHead } from "../saver.ts";
import type { MemoryMailbox } from "./memory-mailbox.ts";

/** One stored commit. */
export interface MemoryCommit {
  readonly seq: number;
  readonly epoch: number;
  /** The checkpoint without its delta references, which `deltas` holds as ranges. */
  readonly checkpoint: NewCheckpoint;
  readonly deltas?: Readonly<Record<string, SeqRanges>>;
  /** True if the checkpoint was pruned but later checkpoints still reference its values. */
  readonly hollow?: boolean;
}

export interface MemoryThread {
  epoch: number;
  /** Whether the thread is a tombstone that only preserves the epoch. */
  deleted: boolean;
  touchedMs: number;
  /** Empty while the thread is unclaimed. */
  nonce: string;
  head: ThreadHead;
  activeRun: string | null;
  /** Runs behind the active one, in the order of admission. */
  waiting: string[];
  nextTicket: number;
  /** Commits by sequence number, in ascending order. */
  readonly rows: Map<number, MemoryCommit>;
  /** The sequence number of the root graph's latest commit, or 0. */
  newestRoot: number;
  /** The latest sequence number per subgraph namespace. Allocated lazily, since there may be millions of threads. */
  newest: Map<string, number> | undefined;
  /** Pending writes by checkpoint, then by task and kind. Allocated lazily. */
  writes: Map<string, Map<string, TaskWrites>> | undefined;
  /** Allocated with the first message. */
  mailbox: MemoryMailbox | undefined;
}

export function newThread(): MemoryThread {
  return {
    epoch: 0,
    deleted: false,
    touchedMs: 0,
    nonce: "",
    head: noHead,
    activeRun: null,
    waiting: [],
    nextTicket: 1,
    rows: new Map(),
    newestRoot: 0,
    newest: undefined,
    writes: undefined,
    mailbox: undefined,
  };
}

/** Clears the thread but increments its epoch, so that old fences stay invalid if the ID is reused. */
export function tombstoneThread(thread: MemoryThread): void {
  thread.rows.clear();
  thread.newestRoot = 0;
  thread.newest = undefined;
  thread.writes = undefined;
  thread.mailbox = undefined;
  thread.head = noHead;
  thread.nonce = "";
  thread.epoch += 1;
  thread.deleted = true;
}

export function applyPrunePlan(thread: MemoryThread, { removed, valuesOnly, checkpoints }: PrunePlan): number {
  for (const seq of [...removed, ...valuesOnly.keys()]) {
    const { checkpoint } = thread.rows.get(seq)!;
    thread.writes?.delete(writesKey(checkpoint));
  }
  for (const seq of removed) thread.rows.delete(seq);
  for (const [seq, needs] of valuesOnly) {
    const row = thread.rows.get(seq)!;
    const { deltas: _deltas, ...rest } = row;
    thread.rows.set(seq, { ...rest, hollow: true, checkpoint: stripCheckpoint(row.checkpoint, needs) });
  }
  thread.newestRoot = 0;
  thread.newest = undefined;
  for (const { seq, checkpoint, hollow } of thread.rows.values()) {
    if (!hollow && seq > newestOf(thread, checkpoint.ns)) setNewest(thread, checkpoint.ns, seq);
  }
  return checkpoints;
}

export function loadCheckpoint(threadId: string, thread: MemoryThread, row: MemoryCommit): StoredCheckpoint {
  const { checkpoint, seq, epoch } = row;
  const listed = deltasOf(row);
  const { values, pieces } = collectChannelData(threadId, { versions: checkpoint.versions, ...listed }, (at) => {
    const source = thread.rows.get(at)?.checkpoint;
    return source && { values: source.values, changes: source.changes ?? {} };
  });
  const writes = sortedWrites(thread, checkpoint);
  const { changes: _changes, ...rest } = copyCheckpoint(checkpoint);
  const parts = { values: mapValues(values, copyBytes), pieces: mapValues(pieces, (deltas) => deltas.map(copyBytes)) };
  const full: Checkpoint = { ...rest, ...listed, ...parts, threadId, seq, epoch };
  return { checkpoint: full, writes };
}

function newestOf(thread: MemoryThread, ns: string): number {
  return ns === "" ? thread.newestRoot : (thread.newest?.get(ns) ?? 0);
}

export function setNewest(thread: MemoryThread, ns: string, seq: number): void {
  if (ns === "") {
    thread.newestRoot = seq;
    return;
  }
  thread.newest ??= new Map();
  thread.newest.set(ns, seq);
}

/** Finds a checkpoint by ID, or the namespace's latest if no ID is given. */
export function findRow(thread: MemoryThread, ns: string, checkpointId: string | undefined): MemoryCommit | undefined {
  const newest = thread.rows.get(newestOf(thread, ns));
  if (checkpointId === undefined || newest?.checkpoint.checkpointId === checkpointId) return newest;
  // Reads of old checkpoints are rare, so a scan is cheaper than maintaining an index on every commit.
  let found: MemoryCommit | undefined;
  for (const row of thread.rows.values()) {
    const { checkpoint, hollow } = row;
    if (checkpoint.checkpointId === checkpointId && checkpoint.ns === ns && !hollow) found = row;
  }
  return found;
}

export function rowOf(checkpoint: NewCheckpoint, seq: number, epoch: number): MemoryCommit {
  const { deltas, ...rest } = copyCheckpoint(checkpoint);
  return { checkpoint: rest, seq, epoch, ...(deltas && { deltas: mapValues(deltas, toSeqRanges) }) };
}

/** Copies the bytes too, so that callers and the store cannot change each other's data. */
export function copyCheckpoint(checkpoint: NewCheckpoint): NewCheckpoint {
  const { versions, values, changes, body } = checkpoint;
  return {
    ...checkpoint,
    versions: { ...versions },
    values: mapValues(values, copyBytes),
    body: copyBytes(body),
    ...(changes && { changes: mapValues(changes, copyBytes) }),
  };
}

/** Avoids `slice`, which shares the memory of a Node.js Buffer. */
function copyBytes(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes);
}

export function deltasOf({ deltas }: MemoryCommit): Pick<NewCheckpoint, "deltas"> {
  return deltas ? { deltas: mapValues(deltas, fromSeqRanges) } : {};
}

/** Avoids property assignment, because a channel may be named `__proto__`. */
function mapValues<T, R>(byName: Readonly<Record<string, T>>, change: (value: T) => R): Readonly<Record<string, R>> {
  return Object.fromEntries(Object.entries(byName).map(([name, value]) => [name, change(value)]));
}

export function putWrite(thread: MemoryThread, write: TaskWrites): void {
  const key = writesKey(write);
  thread.writes ??= new Map();
  const tasks = thread.writes.get(key) ?? new Map<string, TaskWrites>();
  thread.writes.set(key, tasks);
  tasks.set(JSON.stringify([write.taskId, write.kind]), { ...write, data: copyBytes(write.data) });
}

export function hasWrite(thread: MemoryThread, write: Omit<TaskWrites, "path" | "data">): boolean {
  return thread.writes?.get(writesKey(write))?.has(JSON.stringify([write.taskId, write.kind])) === true;
}

function writesKey({ ns, checkpointId }: { ns: string; checkpointId: string }): string {
  return `${ns.length} ${ns}${checkpointId}`;
}

/** Returns copies that the caller may modify. */
export function sortedWrites(
  thread: MemoryThread,
  checkpoint: Pick<NewCheckpoint, "ns" | "checkpointId">,
): TaskWrites[] {
  const writes = [...(thread.writes?.get(writesKey(checkpoint))?.values() ?? [])].sort(compareWrites);
  return writes.map((write) => ({ ...write, data: copyBytes(write.data) }));
}

export function historyOf(thread: MemoryThread): HistoryRow[] {
  const rows = [...thread.rows.values()];
  return rows.map((row) => {
    const { seq, checkpoint, hollow = false } = row;
    return { ...checkpoint, ...deltasOf(row), seq, hollow, atMs: checkpoint.atMs ?? 0 };
  });
}

export function isFenceValid(thread: MemoryThread, fence: Fence): boolean {
  return thread.epoch === fence.epoch && thread.nonce === fence.nonce && thread.nonce !== "";
}
