/**
 * Removes a thread's old checkpoints, or one run. Both operations take the same steps:
 *
 * 1. Read the thread's head and commits, and plan what to remove.
 * 2. Write the remaining history, and replace the head by compare-and-set. That needs no claim: after a concurrent change, the
 *    operation starts again.
 * 3. Delete the objects that the head no longer references.
 */

import { acceptsMessages } from "../../../src/run/lifecycle/pause-transitions.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import {
  type HistoryRow,
  type PrunePlan,
  planPrune,
  planRunRemoval,
} from "../../../src/storage/checkpoint/prune-plan.ts";
import type { PruneRequest } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle } from "../../../src/storage/checkpoint/store-errors.ts";
import type { CommitEntry } from "../format/log-entries.ts";
import type { DeletedRun, ThreadHeadObject } from "../format/thread-head-object.ts";
import { isDeleted, StaleReadError } from "../head/head-changes.ts";
import type { LoadedRunObject } from "../run-object-store.ts";
import type { StoreContext } from "../store-context.ts";
import { processPendingDeletes } from "./pending-deletes-manifest.ts";
import { retryOnConflict } from "./retry-on-conflict.ts";
import { rewritePrunedHistory } from "./rewrite-pruned-history.ts";
import { findRun } from "./runs.ts";

const noCheckpoints: PrunePlan = { removed: [], valuesOnly: new Map(), checkpoints: 0 };

/** Returns the number of checkpoints removed. Throws if the thread has an active run that is not paused. */
export function prune(store: StoreContext, request: PruneRequest): Promise<number> {
  const { threadId } = request;
  return retryOnConflict(threadId, async () => {
    const thread = await store.heads.read(threadId);
    if (!thread) return 0;
    if (!(thread.activeRun && (await findRun(store, thread.activeRun))?.state.pause))
      checkIdle(threadId, thread.activeRun);
    const rows = await readHistoryRows(store, thread);
    const plan = planPrune(rows, thread.head.checkpointId, request);
    if (changesAnything(plan, rows)) await rewritePrunedHistory(store, thread, plan);
    await processPendingDeletes(store, threadId);
    return plan.checkpoints;
  });
}

/** Deletes a run with its checkpoints. Throws if its thread has an active run. */
export function deleteRun(store: StoreContext, runId: string): Promise<void> {
  return removeRun(store, runId, async (thread, record) => {
    checkIdle(thread.threadId, thread.activeRun);
    return planRunRemoval(await readHistoryRows(store, thread), thread.head.checkpointId, record);
  });
}

export async function deleteRecords(store: StoreContext, threadId: string, runIds: readonly string[]): Promise<void> {
  for (const runId of runIds)
    await removeRun(store, runId, async (thread, { state }) =>
      thread.threadId === threadId && !acceptsMessages(state) ? noCheckpoints : undefined,
    );
}

/** `plan` selects the checkpoints that go with the run, or returns undefined to keep the run. */
function removeRun(
  store: StoreContext,
  runId: string,
  plan: (thread: ThreadHeadObject, record: RunRecord) => Promise<PrunePlan | undefined>,
): Promise<void> {
  return retryOnConflict(runId, async () => {
    const runObject = await store.runObjects.read(runId);
    if (!runObject) return;
    const record = runObject.gone ? undefined : await findRun(store, runId);
    const thread = record && (await findThreadWithRun(store, runObject));
    const planned = thread && (await plan(thread, record));
    if (planned) await removeFromHistory(store, thread, planned, { runId, token: runObject.token });
    // This also finishes an earlier deletion of the run that stopped after replacing the head.
    await processPendingDeletes(store, runObject.spec.threadId);
  });
}

/** Returns the head of the run's thread, or undefined if the run is no longer part of it. */
async function findThreadWithRun(
  store: StoreContext,
  { life, spec, token }: LoadedRunObject,
): Promise<ThreadHeadObject | undefined> {
  const thread = await store.heads.read(spec.threadId);
  // A thread of another generation has been deleted since the run was admitted.
  return thread?.life === life && !isDeleted(thread, token) ? thread : undefined;
}

/**
 * Replaces the head with one that lacks the run. The new head records the deletion until the run object is a tombstone, so a delayed
 * admission cannot revive the run. `token` tells this run from a later one with the same ID.
 */
async function removeFromHistory(
  store: StoreContext,
  thread: ThreadHeadObject,
  plan: PrunePlan,
  run: Pick<DeletedRun, "runId" | "token">,
): Promise<void> {
  // Check that the run ID was not reused while the head was being read.
  const current = await store.runObjects.read(run.runId);
  if (current?.token !== run.token || current.gone) throw new StaleReadError();
  // A head records only one deletion, so the previous one needs its tombstone first.
  if (thread.deletedRun) await store.runObjects.writeTombstone(thread.deletedRun);
  await rewritePrunedHistory(store, thread, plan, run);
}

/** Lists the thread's commits, oldest first, in the form that the planners of all stores take. */
async function readHistoryRows({ reader }: StoreContext, thread: ThreadHeadObject): Promise<HistoryRow[]> {
  const rows: HistoryRow[] = [];
  for await (const part of reader.scan(thread))
    for (const entry of part) if (entry.kind === "commit") rows.push(toHistoryRow(entry));
  return rows.sort((a, b) => a.seq - b.seq);
}

function toHistoryRow({ ns, checkpointId, runId, versions, deltas, seq, atMs = 0, hollow }: CommitEntry): HistoryRow {
  return { ns, checkpointId, runId, versions, ...(deltas && { deltas }), seq, atMs, hollow };
}

/** A `hollow` row has been pruned before, and holds only values that other checkpoints reference. */
function changesAnything({ removed, valuesOnly }: PrunePlan, rows: readonly HistoryRow[]): boolean {
  return removed.length > 0 || rows.some((row) => !row.hollow && valuesOnly.has(row.seq));
}
