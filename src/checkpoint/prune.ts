/**
 * What may go of a thread's history. A commit writes only what it changed, so that a checkpoint that stays may be made of
 * values that older commits wrote: such a commit's checkpoint goes, and what is needed of its values stays (hollow).
 */
import { AgentmaticError, invalid } from "../errors.ts";
import type { Changed } from "./pack.ts";
import type { EncodedValues, NewCheckpoint, PruneRequest } from "./saver.ts";

/** A row of a thread's commits, as far as it counts here. */
export interface HistoryRow extends Pick<NewCheckpoint, "ns" | "checkpointId" | "runId" | "versions" | "deltas"> {
  readonly seq: number;
  /** Wall-clock milliseconds of its writer. */
  readonly atMs: number;
  /** Its checkpoint is gone already. */
  readonly hollow: boolean;
}

/** Channels of one row that checkpoints which stay are made of. */
export interface Needs {
  readonly values: ReadonlySet<string>;
  readonly changes: ReadonlySet<string>;
}

export interface Pruning {
  /** Rows that go, with the writes beside them. */
  readonly removed: readonly number[];
  /** Rows whose checkpoint goes, with the writes beside it, and of whose values some stay. */
  readonly hollow: ReadonlyMap<number, Needs>;
  /** Checkpoints that are gone by this. */
  readonly checkpoints: number;
}

/**
 * `rows`: all of the thread's, oldest first. `headId`: the checkpoint that it stands on, which stays in any case. Throws
 * `Conflict` where they are not those of `ifHead`.
 */
export function planPrune(
  rows: readonly HistoryRow[],
  headId: string | null,
  { keepLast = 1, beforeMs = Number.POSITIVE_INFINITY, ifHead }: Omit<PruneRequest, "threadId">,
): Pruning {
  if (ifHead && (ifHead.checkpointId !== headId || (rows.at(-1)?.seq ?? 0) > ifHead.seq)) {
    throw new AgentmaticError("Conflict", "ifHead: the thread has gone on since");
  }
  return planRemoval(rows, headId, (row, newerInNs) => newerInNs >= keepLast && row.atMs < beforeMs);
}

/** What may go with a run: the checkpoints that it made, but for those that their threads stand on. */
export function planRunRemoval(rows: readonly HistoryRow[], headId: string | null, runId: string): Pruning {
  return planRemoval(rows, headId, (row, newerInNs) => row.runId === runId && newerInNs > 0);
}

type Goes = (row: HistoryRow, newerInNs: number) => boolean;

function planRemoval(rows: readonly HistoryRow[], headId: string | null, goes: Goes): Pruning {
  const there = rows.filter(({ hollow }) => !hollow);
  const gone = new Set<HistoryRow>();
  const kept = new Set<string>();
  let sinceSeq: number | undefined;
  // Asked for only after the root's rows are judged, on which alone it depends.
  const isTooOld = ({ seq }: HistoryRow) => {
    sinceSeq ??= since(there, kept);
    return seq < sinceSeq;
  };
  // Graphs before those that they call: what a call made is of use only beside the checkpoint that it was called from.
  for (const group of byNamespace(there)) {
    const { ns } = group[0]!;
    const caller = callerOf(ns);
    const orphan = caller ? !kept.has(keyOf(caller)) : isTask(ns) && isTooOld(group.at(-1)!);
    group.forEach((row, index) => {
      const newer = group.length - 1 - index;
      const stands = row.ns === "" ? row.checkpointId === headId : false;
      if (!stands && goes(row, orphan ? Number.POSITIVE_INFINITY : newer)) gone.add(row);
      else kept.add(keyOf(row));
    });
  }
  return outcome(rows, there, gone);
}

function outcome(rows: readonly HistoryRow[], there: readonly HistoryRow[], gone: ReadonlySet<HistoryRow>): Pruning {
  const needs = new Map<number, { values: Set<string>; changes: Set<string> }>();
  const need = (seq: number) => {
    const found = needs.get(seq) ?? { values: new Set(), changes: new Set() };
    needs.set(seq, found);
    return found;
  };
  for (const row of there) {
    if (gone.has(row)) continue;
    for (const [channel, seq] of Object.entries(row.versions)) need(seq).values.add(channel);
    for (const [channel, seqs] of Object.entries(row.deltas ?? {})) {
      for (const seq of seqs) need(seq).changes.add(channel);
    }
  }
  const removed: number[] = [];
  const hollow = new Map<number, Needs>();
  for (const row of rows) {
    if (!row.hollow && !gone.has(row)) continue;
    const needed = needs.get(row.seq);
    if (needed) hollow.set(row.seq, needed);
    else removed.push(row.seq);
  }
  return { removed, hollow, checkpoints: gone.size };
}

/** Callers before the called. */
function byNamespace(rows: readonly HistoryRow[]): readonly (readonly HistoryRow[])[] {
  const groups = new Map<string, HistoryRow[]>();
  for (const row of rows) {
    const group = groups.get(row.ns);
    if (group) group.push(row);
    else groups.set(row.ns, [row]);
  }
  return [...groups].sort(([a], [b]) => depthOf(a) - depthOf(b)).map(([, group]) => group);
}

function depthOf(ns: string): number {
  return ns === "" ? 0 : ns.split("|").length;
}

type Place = Pick<HistoryRow, "ns" | "checkpointId">;

/**
 * The checkpoint whose superstep called the graph of a namespace, which the namespace names (`node:checkpoint/position`);
 * undefined for the root, and where all calls of a node share one line (`node:/position`).
 */
function callerOf(ns: string): Place | undefined {
  if (ns === "") return undefined;
  const cut = ns.lastIndexOf("|");
  const own = ns.slice(cut + 1);
  // Nodes have no colon in their names, and positions no slash; both may stand in a checkpoint's id.
  const [colon, slash] = [own.indexOf(":"), own.lastIndexOf("/")];
  const named = own.slice(colon + 1, slash).replace(/#\d+$/, "");
  // What does not look like a call is a line of its own.
  if (colon < 0 || slash < colon || named === "") return undefined;
  const checkpointId = named.replaceAll("%7C", "|").replaceAll("%25", "%");
  return { ns: cut < 0 ? "" : ns.slice(0, cut), checkpointId };
}

/** Behind a node's name, for the call of one task of another library's: its namespace names no checkpoint. */
const taskMark = ":/=";

export function isTask(ns: string): boolean {
  return ns.slice(ns.lastIndexOf("|") + 1).includes(taskMark);
}

/**
 * Before this commit nothing can belong to a call of a root checkpoint that stays: the first of the runs that made them.
 * What a call commits may come before the checkpoint that it was called from, but not before the run of that.
 */
function since(rows: readonly HistoryRow[], kept: ReadonlySet<string>): number {
  const runs = new Set(rows.filter((row) => row.ns === "" && kept.has(keyOf(row))).map(({ runId }) => runId));
  return rows.find(({ runId }) => runs.has(runId))?.seq ?? 0;
}

function keyOf({ ns, checkpointId }: Place): string {
  return `${ns.length} ${ns}${checkpointId}`;
}

const noBytes = new Uint8Array(0);

/** What is left of a hollow row's checkpoint. */
export function hollowed(checkpoint: NewCheckpoint, needs: Needs): NewCheckpoint {
  const { deltas: _deltas, changes = {}, ...own } = checkpoint;
  return { ...own, versions: {}, ...trimmed({ values: own.values, changes }, needs), body: noBytes };
}

/** What of a row's values and pieces others need. */
export function trimmed({ values, changes }: Changed, needs: Needs): Changed {
  return { values: needed(values, needs.values), changes: needed(changes, needs.changes) };
}

function needed(values: EncodedValues, names: ReadonlySet<string>): EncodedValues {
  return Object.fromEntries(Object.entries(values).filter(([name]) => names.has(name)));
}

/** Throws `InvalidArgument`, naming the field. */
export function checkPrune({ keepLast, beforeMs }: PruneRequest): void {
  if (keepLast !== undefined && !(Number.isSafeInteger(keepLast) && keepLast >= 1)) {
    throw invalid("keepLast", "must be a whole number from 1: a thread keeps the checkpoint that it stands on");
  }
  if (beforeMs !== undefined && Number.isNaN(beforeMs)) throw invalid("beforeMs", "must be wall-clock milliseconds");
}
