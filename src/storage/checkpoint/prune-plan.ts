/**
 * Plans which commits to prune. A commit stores only what it changed, so a retained checkpoint may reference values in
 * a pruned commit. That commit becomes "hollow": it loses its checkpoint but keeps the referenced values.
 */
import { AgentmaticError, invalid } from "../../errors.ts";
import { writerIdsOf } from "../../run/former-records.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { ChangedValues } from "./codec/channel-values-blob.ts";
import type { EncodedValues, NewCheckpoint, PruneRequest } from "./saver.ts";

/** The commit metadata needed to plan a prune. */
export interface HistoryRow extends Pick<NewCheckpoint, "ns" | "checkpointId" | "runId" | "versions" | "deltas"> {
  readonly seq: number;
  /** The commit time in epoch milliseconds. */
  readonly atMs: number;
  /** Whether the checkpoint has already been pruned. */
  readonly hollow: boolean;
}

/** The channels of one commit that retained checkpoints still reference. */
export interface ReferencedChannels {
  readonly values: ReadonlySet<string>;
  readonly changes: ReadonlySet<string>;
}

export interface PrunePlan {
  /** Commits to delete entirely, with their pending writes. */
  readonly removed: readonly number[];
  /** Commits that lose their checkpoint and pending writes but keep the referenced values. */
  readonly valuesOnly: ReadonlyMap<number, ReferencedChannels>;
  /** The number of checkpoints that the plan deletes. */
  readonly checkpoints: number;
}

/**
 * `rows` must be the thread's whole history, oldest first. The current checkpoint, `headId`, is always retained. Throws
 * `Conflict` if the thread has advanced past `ifHead`.
 */
export function planPrune(
  rows: readonly HistoryRow[],
  headId: string | null,
  { keepLast = 1, beforeMs = Number.POSITIVE_INFINITY, afterSeq = 0, ifHead }: Omit<PruneRequest, "threadId">,
): PrunePlan {
  if (ifHead && (ifHead.checkpointId !== headId || (rows.at(-1)?.seq ?? 0) > ifHead.seq)) {
    throw new AgentmaticError(
      "Conflict",
      `ifHead: the thread has changed since commit ${ifHead.seq}. Read its head again and retry.`,
    );
  }
  return planRemoval(
    rows,
    headId,
    (row, newerInNs) => newerInNs >= keepLast && row.atMs < beforeMs && row.seq > afterSeq,
  );
}

/** Plans the deletion of a run's checkpoints, except those that are current in their namespace. */
export function planRunRemoval(rows: readonly HistoryRow[], headId: string | null, run: RunRecord): PrunePlan {
  const writerIds = new Set(writerIdsOf(run));
  return planRemoval(rows, headId, (row, newerInNs) => writerIds.has(row.runId) && newerInNs > 0);
}

type PrunePredicate = (row: HistoryRow, newerInNs: number) => boolean;

function planRemoval(rows: readonly HistoryRow[], headId: string | null, shouldPrune: PrunePredicate): PrunePlan {
  const unpruned = rows.filter(({ hollow }) => !hollow);
  const pruned = new Set<HistoryRow>();
  const retained = new Set<string>();
  let sinceSeq: number | undefined;
  // Computed lazily, because it depends on which root checkpoints are retained.
  const isTooOld = ({ seq }: HistoryRow) => {
    sinceSeq ??= firstRetainedSeq(unpruned, retained);
    return seq < sinceSeq;
  };
  // Parents are processed first: a subgraph's checkpoints are useless once the calling checkpoint is pruned.
  for (const group of byNamespace(unpruned)) {
    const { ns } = group[0]!;
    const caller = callerOf(ns);
    const orphan = caller ? !retained.has(keyOf(caller)) : isLangGraphTaskNamespace(ns) && isTooOld(group.at(-1)!);
    group.forEach((row, index) => {
      const newer = group.length - 1 - index;
      const isCurrent = row.ns === "" && row.checkpointId === headId;
      if (!isCurrent && shouldPrune(row, orphan ? Number.POSITIVE_INFINITY : newer)) pruned.add(row);
      else retained.add(keyOf(row));
    });
  }
  return buildPlan(rows, unpruned, pruned);
}

function buildPlan(
  rows: readonly HistoryRow[],
  unpruned: readonly HistoryRow[],
  pruned: ReadonlySet<HistoryRow>,
): PrunePlan {
  const needs = new Map<number, { values: Set<string>; changes: Set<string> }>();
  const need = (seq: number) => {
    const found = needs.get(seq) ?? { values: new Set(), changes: new Set() };
    needs.set(seq, found);
    return found;
  };
  for (const row of unpruned) {
    if (pruned.has(row)) continue;
    for (const [channel, seq] of Object.entries(row.versions)) need(seq).values.add(channel);
    for (const [channel, seqs] of Object.entries(row.deltas ?? {})) {
      for (const seq of seqs) need(seq).changes.add(channel);
    }
  }
  const removed: number[] = [];
  const valuesOnly = new Map<number, ReferencedChannels>();
  for (const row of rows) {
    if (!row.hollow && !pruned.has(row)) continue;
    const needed = needs.get(row.seq);
    if (needed) valuesOnly.set(row.seq, needed);
    else removed.push(row.seq);
  }
  return { removed, valuesOnly, checkpoints: pruned.size };
}

/** Groups rows by namespace, with parent graphs before their subgraphs. */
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

type CheckpointRef = Pick<HistoryRow, "ns" | "checkpointId">;

/**
 * Parses the calling checkpoint from a subgraph namespace (`node:checkpoint/position`). Returns undefined for the root
 * and for subgraphs that share one history across calls (`node:/position`).
 */
function callerOf(ns: string): CheckpointRef | undefined {
  if (ns === "") return undefined;
  const cut = ns.lastIndexOf("|");
  const lastSegment = ns.slice(cut + 1);
  // A checkpoint ID may contain colons and slashes, but node names have no colon and positions have no slash.
  const [colon, slash] = [lastSegment.indexOf(":"), lastSegment.lastIndexOf("/")];
  const named = lastSegment.slice(colon + 1, slash).replace(/#\d+$/, "");
  // A namespace in any other form is treated as an independent history.
  if (colon < 0 || slash < colon || named === "") return undefined;
  const checkpointId = named.replaceAll("%7C", "|").replaceAll("%25", "%");
  return { ns: cut < 0 ? "" : ns.slice(0, cut), checkpointId };
}

/** Follows the node name in the namespace of a LangGraph.js task, which does not identify a calling checkpoint. */
const taskMark = ":/=";

export function isLangGraphTaskNamespace(ns: string): boolean {
  return ns.slice(ns.lastIndexOf("|") + 1).includes(taskMark);
}

/**
 * Returns the first commit of any run that has a retained root checkpoint. A subgraph may commit before its calling
 * checkpoint but not before that run, so older subgraph commits are orphans.
 */
function firstRetainedSeq(rows: readonly HistoryRow[], retained: ReadonlySet<string>): number {
  const runs = new Set(rows.filter((row) => row.ns === "" && retained.has(keyOf(row))).map(({ runId }) => runId));
  return rows.find(({ runId }) => runs.has(runId))?.seq ?? 0;
}

function keyOf({ ns, checkpointId }: CheckpointRef): string {
  return `${ns.length} ${ns}${checkpointId}`;
}

const noBytes = new Uint8Array(0);

/** Strips a pruned checkpoint down to the values that are still referenced. */
export function stripCheckpoint(checkpoint: NewCheckpoint, needs: ReferencedChannels): NewCheckpoint {
  const { deltas: _deltas, changes = {}, ...fields } = checkpoint;
  return {
    ...fields,
    versions: {},
    ...keepReferenced({ values: fields.values, changes }, needs),
    body: noBytes,
  };
}

export function keepReferenced({ values, changes }: ChangedValues, needs: ReferencedChannels): ChangedValues {
  return { values: pickChannels(values, needs.values), changes: pickChannels(changes, needs.changes) };
}

function pickChannels(values: EncodedValues, names: ReadonlySet<string>): EncodedValues {
  return Object.fromEntries(Object.entries(values).filter(([name]) => names.has(name)));
}

/** Throws `InvalidArgument` for an invalid prune request. */
export function checkPrune({ keepLast, beforeMs }: PruneRequest): void {
  if (keepLast !== undefined && !(Number.isSafeInteger(keepLast) && keepLast >= 1)) {
    throw invalid(
      "keepLast",
      `must be an integer of at least 1, because the current checkpoint is always kept; got ${keepLast}`,
    );
  }
  if (beforeMs !== undefined && Number.isNaN(beforeMs))
    throw invalid("beforeMs", "must be a time in epoch milliseconds, got NaN");
}
