/** Removes a thread's old checkpoints, or one run. It needs no claim, because the head is replaced by compare-and-set. */

import {
  type HistoryRow,
  type PrunePlan,
  planPrune,
  planRunRemoval,
} from "../../../src/storage/checkpoint/prune-plan.ts";
import type { PruneRequest } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle } from "../../../src/storage/checkpoint/store-errors.ts";
import { isDeleted, StaleReadError } from "../head/head-changes.ts";
import type { ThreadHeadObject } from "../head/thread-head-object.ts";
import type { CommitEntry } from "../history/log-entries.ts";
import type { StoreContext } from "../store-context.ts";
import { processPendingDeletes } from "./pending-deletes-manifest.ts";
import { retryOnConflict } from "./retry-on-conflict.ts";
import { rewritePrunedHistory } from "./rewrite-pruned-history.ts";
import { findRun } from "./runs.ts";

export function prune(store: StoreContext, request: PruneRequest): Promise<number> {
  const { threadId } = request;
  return retryOnConflict(threadId, async () => {
    const thread = await store.heads.read(threadId);
    if (!thread) return 0;
    checkIdle(threadId, thread.activeRun);
    const rows = await readHistoryRows(store, thread);
    const plan = planPrune(rows, thread.head.checkpointId, request);
    if (changesAnything(plan, rows)) await rewritePrunedHistory(store, thread, plan);
    await processPendingDeletes(store, threadId);
    return plan.checkpoints;
  });
}

/**
 * Deletes a run. The head records the deletion until the run object is a tombstone, so a delayed admission cannot
 * revive it.
 */
export function deleteRun(store: StoreContext, runId: string): Promise<void> {
  return retryOnConflict(runId, async () => {
    const runObject = await store.runObjects.read(runId);
    if (!runObject) return;
    const { token, spec } = runObject;
    const thread = !runObject.gone && (await findRun(store, runId)) && (await store.heads.read(spec.threadId));
    if (thread && thread.life === runObject.life && !isDeleted(thread, token)) {
      // Check that the run ID was not reused while the head was being read.
      const now = await store.runObjects.read(runId);
      if (now?.token !== token || now.gone) throw new StaleReadError();
      checkIdle(spec.threadId, thread.activeRun);
      if (thread.deletedRun) await store.runObjects.writeTombstone(thread.deletedRun);
      const plan = planRunRemoval(await readHistoryRows(store, thread), thread.head.checkpointId, runId);
      await rewritePrunedHistory(store, thread, plan, { runId, token });
    }
    await processPendingDeletes(store, spec.threadId);
  });
}

async function readHistoryRows({ reader }: StoreContext, thread: ThreadHeadObject): Promise<HistoryRow[]> {
  const rows: HistoryRow[] = [];
  for await (const part of reader.scan(thread))
    for (const entry of part) if (entry.kind === "commit") rows.push(toHistoryRow(entry));
  return rows.sort((a, b) => a.seq - b.seq);
}

function toHistoryRow({ ns, checkpointId, runId, versions, deltas, seq, atMs = 0, hollow }: CommitEntry): HistoryRow {
  return { ns, checkpointId, runId, versions, ...(deltas && { deltas }), seq, atMs, hollow };
}

function changesAnything({ removed, valuesOnly }: PrunePlan, rows: readonly HistoryRow[]): boolean {
  return removed.length > 0 || rows.some((row) => !row.hollow && valuesOnly.has(row.seq));
}
