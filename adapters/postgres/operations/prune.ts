/**
 * Removes part of a thread's history: its old checkpoints, or one run. Each statement locks the thread's head and
 * checks that it is unchanged; otherwise the prune is planned again. Commits are deleted newest first, because
 * checkpoints reference older commits and must stay readable between statements.
 */

import { AgentmaticError } from "../../../src/errors.ts";
import { packChanged, unpackChanged } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import { readVersions, type Versions } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import {
  checkPrune,
  type HistoryRow,
  keepReferenced,
  type PrunePlan,
  planPrune,
  planRunRemoval,
  type ReferencedChannels,
} from "../../../src/storage/checkpoint/prune-plan.ts";
import type { PruneRequest } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle } from "../../../src/storage/checkpoint/store-errors.ts";
import type { Parameter } from "../connection/retrying-client.ts";
import { byteArray, intArray } from "../sql/array-literals.ts";
import { headSnapshotFields, indexFields, removeFields, writtenFields } from "../sql/prune.ts";
import { bytes, json, nameRow, nameRows, type Row } from "../sql/rows.ts";
import type { StoreContext } from "../store-context.ts";
import { beingDeletedError } from "./delete-thread.ts";
import { getRun } from "./runs.ts";

/** The limits per statement on rows and on rewritten value bytes. */
const maxBatchRows = 250;
const maxBatchBytes = 8 * 1024 * 1024;
/** The page size for reading commit metadata. */
const pageSize = 5_000;
/** How many times to replan after the thread has changed. */
const maxPlans = 8;
/** The limit including replans caused by concurrent prunes. It is higher because each of those makes progress. */
const maxRounds = 1_000;

export async function prune(store: StoreContext, request: PruneRequest): Promise<number> {
  const { threadId } = request;
  await store.checkIds({ threadId });
  checkPrune(request);
  let deleted = 0;
  const onDeleted = (more: number) => {
    deleted += more;
  };
  await withHeadSnapshot(store, threadId, "allow-paused", async (snapshot) => {
    const rows = await loadCommitIndex(store, threadId);
    const plan = planPrune(rows, snapshot.checkpointId, request);
    return applyPrunePlan(store, threadId, snapshot, rows, plan, { onDeleted });
  });
  return deleted;
}

export async function deleteRun(store: StoreContext, runId: string): Promise<void> {
  const threadId = (await getRun(store, runId))?.spec.threadId;
  if (threadId === undefined) return;
  const isDeleted = async () => (await getRun(store, runId))?.spec.threadId !== threadId;
  try {
    await withHeadSnapshot(store, threadId, "idle", async (snapshot) => {
      const run = await getRun(store, runId);
      if (run?.spec.threadId !== threadId) return true;
      const rows = await loadCommitIndex(store, threadId);
      return applyPrunePlan(store, threadId, snapshot, rows, planRunRemoval(rows, snapshot.checkpointId, run), {
        runId,
      });
    });
  } catch (error) {
    // A busy thread does not matter if another caller has already deleted the run.
    if (!(AgentmaticError.is(error, "ThreadBusy") && (await isDeleted()))) throw error;
  }
}

/** The state of a thread's head when a prune was planned. It never recurs, because a reset increments the epoch. */
interface HeadSnapshot {
  readonly counters: readonly Parameter[];
  /** The head's row version (`xmin`) after our last statement. Only this reveals concurrent prunes. */
  version: string;
  readonly checkpointId: string | null;
  readonly activeRun: string | null;
}

/**
 * Retries `work` with a fresh snapshot until it returns true, and does nothing for an unknown thread. Throws
 * `ThreadBusy` if the thread has an unfinished run, or `Unavailable` if it keeps changing.
 */
async function withHeadSnapshot(
  store: StoreContext,
  threadId: string,
  requires: "idle" | "allow-paused",
  work: (snapshot: HeadSnapshot) => Promise<boolean>,
): Promise<void> {
  const heads = new Set<string>();
  let rounds = 0;
  for (; rounds < maxRounds && heads.size < maxPlans; rounds++) {
    const [row] = await store.client.run(store.statements.headSnapshot, [threadId]);
    if (!row) return;
    const { epoch, seq, tickets, touchedMs, checkpointId, activeRun, version } = nameRow(headSnapshotFields, row);
    // A claim of the paused run raises the epoch, which invalidates the snapshot.
    const mayBePaused = requires === "allow-paused" && typeof activeRun === "string";
    if (!(mayBePaused && (await getRun(store, activeRun))?.state.pause))
      checkIdle(threadId, activeRun as string | null);
    const snapshot: HeadSnapshot = {
      counters: [epoch, seq, tickets, touchedMs].map(String),
      version: String(version),
      checkpointId: checkpointId as string | null,
      activeRun: activeRun as string | null,
    };
    if (await work(snapshot)) return;
    heads.add(snapshot.counters.join());
  }
  throw new AgentmaticError(
    "Unavailable",
    `Could not prune thread ${threadId}: it was modified concurrently ${rounds} times. Retry later.`,
  );
}

/** Returns the number of checkpoints deleted, or false if the head no longer matches the snapshot. */
async function removeIfUnchanged(
  store: StoreContext,
  threadId: string,
  snapshot: HeadSnapshot,
  more: readonly Parameter[],
  onLost: () => void,
): Promise<number | false> {
  const [row] = await store.client.run(store.statements.remove, [threadId, ...snapshot.counters, ...more], { onLost });
  const { verdict, activeRun, deleted, version } = nameRow(removeFields, row);
  if (verdict === "busy") checkIdle(threadId, activeRun as string | null);
  if (verdict === "deleting") throw beingDeletedError(threadId);
  if (verdict !== "ok") return false;
  snapshot.version = String(version);
  return Number(deleted);
}

/** A commit's metadata. Versions are decoded lazily, because a prune inspects few of a thread's rows. */
class IndexRow implements HistoryRow {
  readonly seq: number;
  readonly ns: string;
  readonly checkpointId: string;
  readonly runId: string;
  readonly atMs: number;
  /** True if the checkpoint is already pruned. Named after the stored column. */
  readonly hollow: boolean;
  /** The size of the commit's values and deltas. */
  readonly bytes: number;
  readonly #versions: Uint8Array;

  constructor(row: Row) {
    const { seq, ns, checkpointId, runId, versions, atMs, hollow, size } = nameRow(indexFields, row);
    this.seq = Number(seq);
    this.ns = String(ns);
    this.checkpointId = String(checkpointId);
    this.runId = String(runId);
    this.#versions = bytes(versions);
    this.atMs = Number(atMs ?? 0);
    this.hollow = hollow === true;
    this.bytes = Number(size);
  }

  get versions(): Versions["versions"] {
    return readVersions(json(this.#versions)).versions;
  }

  get deltas(): NonNullable<Versions["deltas"]> {
    return readVersions(json(this.#versions)).deltas ?? {};
  }
}

/** Loads the metadata of all of a thread's commits, oldest first. */
async function loadCommitIndex(store: StoreContext, threadId: string): Promise<readonly IndexRow[]> {
  const found: IndexRow[] = [];
  for (;;) {
    const rows = await store.client.run(store.statements.index, [threadId, found.at(-1)?.seq ?? 0, pageSize]);
    for (const row of rows) found.push(new IndexRow(row));
    if (rows.length < pageSize) return found;
  }
}

interface RowRemoval {
  readonly row: IndexRow;
  /** The channels to keep, or undefined to delete the whole row. */
  readonly needs: ReferencedChannels | undefined;
}

interface ApplyOptions {
  /** Called after each statement with the number of checkpoints it deleted. */
  readonly onDeleted?: ((deleted: number) => void) | undefined;
  /** A run whose record is deleted with the last batch. */
  readonly runId?: string;
}

/** Applies the plan in batches. Returns false if the thread changed and a new plan is needed. */
async function applyPrunePlan(
  store: StoreContext,
  threadId: string,
  snapshot: HeadSnapshot,
  rows: readonly IndexRow[],
  plan: PrunePlan,
  options: ApplyOptions = {},
): Promise<boolean> {
  const removed = new Set(plan.removed);
  const steps: RowRemoval[] = [];
  for (const row of rows.toReversed()) {
    const needs = plan.valuesOnly.get(row.seq);
    if (needs || removed.has(row.seq)) steps.push({ row, needs });
  }
  for (let at = 0; ; ) {
    const batch = batchFrom(steps, at);
    at += batch.length;
    if (at === steps.length) return applyBatch(store, threadId, snapshot, batch, options);
    if (!(await applyBatch(store, threadId, snapshot, batch, { onDeleted: options.onDeleted }))) return false;
  }
}

function batchFrom(steps: readonly RowRemoval[], from: number): readonly RowRemoval[] {
  let size = 0;
  let to = from;
  while (to < steps.length && to - from < maxBatchRows && size <= maxBatchBytes) {
    const step = steps[to]!;
    if (needsRewrite(step)) size += step.row.bytes;
    to += 1;
  }
  return steps.slice(from, to);
}

async function applyBatch(
  store: StoreContext,
  threadId: string,
  snapshot: HeadSnapshot,
  batch: readonly RowRemoval[],
  { onDeleted, runId }: ApplyOptions,
): Promise<boolean> {
  const reduced = await loadReducedValues(store, threadId, batch.filter(needsRewrite));
  // Skip rows that are already pruned and have no more values to drop.
  const steps = batch.filter(({ row, needs }) => !(needs && row.hollow && reduced.get(row.seq) === undefined));
  if (steps.length === 0 && runId === undefined) return true;
  let lost = false;
  const parameters = [
    intArray(steps.map(({ row }) => row.seq)),
    `{${steps.map(({ needs }) => needs !== undefined)}}`,
    byteArray(steps.map(({ row }) => reduced.get(row.seq) ?? null)),
    snapshot.version,
    runId ?? null,
    snapshot.activeRun,
  ];
  const deleted = await removeIfUnchanged(store, threadId, snapshot, parameters, () => {
    lost = true;
  });
  if (deleted !== false) onDeleted?.(deleted);
  // Our own attempt, whose response was lost, may be what changed the head.
  else if (lost) onDeleted?.(await countDeleted(store, threadId, steps));
  return deleted !== false;
}

async function countDeleted(store: StoreContext, threadId: string, steps: readonly RowRemoval[]): Promise<number> {
  const rows = await loadCommitIndex(store, threadId);
  const remaining = new Set(rows.filter(({ hollow }) => !hollow).map(({ seq }) => seq));
  return steps.filter(({ row }) => !row.hollow && !remaining.has(row.seq)).length;
}

/** Whether the row may contain unreferenced values, and must therefore be read and rewritten. */
function needsRewrite({ row, needs }: RowRemoval): boolean {
  if (!needs) return false;
  return row.hollow || !sameChannels(writtenBy(row), needs);
}

/** Returns the channels for which this commit wrote a value or delta. */
function writtenBy({ seq, versions, deltas }: IndexRow): ReferencedChannels {
  const values = Object.entries(versions).filter(([, version]) => version === seq);
  const changes = Object.entries(deltas).filter(([, seqs]) => seqs.at(-1) === seq);
  return { values: new Set(values.map(([name]) => name)), changes: new Set(changes.map(([name]) => name)) };
}

function sameChannels(a: ReferencedChannels, b: ReferencedChannels): boolean {
  const same = (x: ReadonlySet<string>, y: ReadonlySet<string>) =>
    x.size === y.size && [...x].every((name) => y.has(name));
  return same(a.values, b.values) && same(a.changes, b.changes);
}

/** Returns the reduced value blobs by sequence number, omitting rows that would not shrink. */
async function loadReducedValues(
  store: StoreContext,
  threadId: string,
  steps: readonly RowRemoval[],
): Promise<Map<number, Uint8Array>> {
  const reduced = new Map<number, Uint8Array>();
  if (steps.length === 0) return reduced;
  const wanted = new Map(steps.map(({ row, needs }) => [row.seq, needs!]));
  const rows = await store.client.run(store.statements.written, [threadId, intArray([...wanted.keys()])]);
  for (const { seq, blob } of nameRows(writtenFields, rows)) {
    const { values, changes } = keepReferenced(unpackChanged(bytes(blob)), wanted.get(Number(seq))!);
    const packed = packChanged(values, changes);
    if (packed.length < bytes(blob).length) reduced.set(Number(seq), packed);
  }
  return reduced;
}
