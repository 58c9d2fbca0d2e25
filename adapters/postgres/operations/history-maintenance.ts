/** Lists threads and commits, prunes checkpoints and deletes runs. */

import { checkPrune, planPrune, planRunRemoval } from "../../../src/checkpoint/prune-plan.ts";
import {
  type CommitsQuery,
  checkpointQueryMax,
  type PruneRequest,
  type StoredCommit,
  type ThreadsQuery,
  threadQueryMax,
} from "../../../src/checkpoint/saver.ts";
import { checkLimit } from "../../../src/checkpoint/store-errors.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { checkText, toTimestamp } from "../sql/array-literals.ts";
import { toCommits } from "../sql/history.ts";
import { hourMs } from "../sql/migrations.ts";
import type { PostgresStore } from "../store-setup.ts";
import { applyPrunePlan, loadCommitIndex, withHeadSnapshot } from "./prune.ts";
import { getRun } from "./runs.ts";

export async function commits(
  store: PostgresStore,
  { threadId, afterSeq, limit }: CommitsQuery,
): Promise<readonly StoredCommit[]> {
  await store.checkIds({ threadId });
  checkLimit(limit, checkpointQueryMax);
  return toCommits(await store.client.run(store.statements.commits, [threadId, afterSeq, limit]));
}

export async function threads(store: PostgresStore, { after = "", limit }: ThreadsQuery): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  checkText("after", after);
  await store.ready();
  const rows = await store.client.run(store.statements.threads, [after, limit]);
  return rows.map(([threadId]) => String(threadId));
}

export async function prune(store: PostgresStore, request: PruneRequest): Promise<number> {
  const { threadId } = request;
  await store.checkIds({ threadId });
  checkPrune(request);
  let deleted = 0;
  const count = (more: number) => {
    deleted += more;
  };
  await withHeadSnapshot(store, threadId, async (snapshot) => {
    const rows = await loadCommitIndex(store, threadId);
    const plan = planPrune(rows, snapshot.checkpointId, request);
    return applyPrunePlan(store, threadId, snapshot, rows, plan, { count });
  });
  return deleted;
}

export async function deleteRun(store: PostgresStore, runId: string): Promise<void> {
  const threadId = (await getRun(store, runId))?.spec.threadId;
  if (threadId === undefined) return;
  const isDeleted = async () => (await getRun(store, runId))?.spec.threadId !== threadId;
  try {
    await withHeadSnapshot(store, threadId, async (snapshot) => {
      if (await isDeleted()) return true;
      const rows = await loadCommitIndex(store, threadId);
      return applyPrunePlan(store, threadId, snapshot, rows, planRunRemoval(rows, snapshot.checkpointId, runId), {
        runId,
      });
    });
  } catch (error) {
    // A busy thread does not matter if another caller has already deleted the run.
    if (!(AgentmaticError.is(error, "ThreadBusy") && (await isDeleted()))) throw error;
  }
}

export async function touch(store: PostgresStore, threadId: string, atMs: number): Promise<void> {
  await store.checkIds({ threadId });
  const at = toTimestamp(atMs);
  await store.client.run(store.statements.touch, [threadId, at, Math.floor(at / hourMs)]);
}
