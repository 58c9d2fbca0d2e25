/**
 * Releases claims abandoned by LangGraph.js invocations. If a process exits before releasing its claim, the thread
 * could otherwise never be pruned or expired.
 */
import { AgentmaticError, errorValue } from "../../errors.ts";
import { invokeGraph } from "../../run/lifecycle/claim-only-runs.ts";
import { end } from "../../run/lifecycle/state-transitions.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { eachRun, maxRunsPerQuery, type RunStore } from "../../run/store/run-store-interface.ts";
import type { HistoryStore } from "../history-maintenance-interface.ts";

/** How long an invocation may go without writing before it releases its claim. */
export const defaultReleaseAfterMs = 10_000;

/** The page size and total limit when searching for a claim's latest checkpoint. */
const pageCommits = 8;
const maxCommitsSearched = 1_024;

/**
 * Cancels the claim's run. An owner that is still alive is fenced out on its next write, and claims again if the thread
 * is unchanged.
 */
export async function releaseAbandonedClaim(store: RunStore, record: RunRecord): Promise<void> {
  const text = `The claim on thread ${record.spec.threadId} was released because its owner stopped writing.`;
  const error = errorValue(new AgentmaticError("FencedOut", text, { details: { left: true } }));
  try {
    await store.updateRun(record.spec.runId, end(record, "cancelled", { checkpointId: null, error }));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Conflict", "NotFound")) throw thrown;
  }
}

/** Releases claims with no writes since `beforeMs`, on one thread or all. Resolves with the number released. */
export async function releaseIdleClaims(
  store: RunStore & HistoryStore,
  beforeMs: number,
  threadId?: string,
): Promise<number> {
  let released = 0;
  const threadFilter = threadId === undefined ? {} : { threadId };
  for await (const run of eachRun(store, {
    ...threadFilter,
    statuses: ["queued", "running"],
    limit: maxRunsPerQuery,
  })) {
    if (run.spec.graph.name !== invokeGraph.name || !(await isIdle(store, run, beforeMs))) continue;
    await releaseAbandonedClaim(store, run);
    released++;
  }
  return released;
}

/** Searches backwards for a checkpoint, because commits that hold only pending writes have no timestamp. */
async function isIdle(store: HistoryStore, { spec, state, headSeq }: RunRecord, beforeMs: number): Promise<boolean> {
  if (spec.createdAtMs >= beforeMs) return false;
  const oldest = Math.max(state.claimSeq ?? headSeq, headSeq - maxCommitsSearched);
  for (let seq = headSeq; seq > oldest; seq -= pageCommits) {
    const query = { threadId: spec.threadId, afterSeq: Math.max(oldest, seq - pageCommits), limit: pageCommits };
    const last = (await store.commits(query)).at(-1);
    if (last) return (last.checkpoint.atMs ?? 0) < beforeMs;
  }
  return true;
}
