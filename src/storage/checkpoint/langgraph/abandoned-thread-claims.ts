/**
 * Releases claims abandoned by LangGraph.js invocations. If a process exits before releasing its claim, the thread
 * could otherwise never be pruned or expired.
 */
import { AgentmaticError, errorValue } from "../../../errors.ts";
import { invokeGraph } from "../../../run/lifecycle/claim-only-runs.ts";
import { end } from "../../../run/lifecycle/state-transitions.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { isHostedClaim } from "../../../run/store/langgraph-thread-ids.ts";
import { eachRun, maxRunsPerQuery, type RunStore, withInput } from "../../../run/store/run-store-interface.ts";
import { decodeValue } from "../codec/state-codec.ts";
import type { HistoryStore } from "../history-maintenance-interface.ts";

/** How long an invocation may go without writing before it releases its claim. */
export const defaultReleaseAfterMs = 10_000;

/** The page size and total limit when searching for a claim's latest checkpoint. */
const pageCommits = 8;
const maxCommitsSearched = 1_024;

/** The attempt of a hosted run on whose behalf a companion thread is claimed. It is the input of the claim's run. */
export interface ClaimHolder {
  readonly runId: string;
  readonly attempt: number;
}

/** Returns undefined for the claims of applications, and of workers before release 0.3. */
export function readClaimHolder({ spec }: RunRecord): ClaimHolder | undefined {
  return isHostedClaim(spec.runId) ? ((decodeValue(spec.input) as ClaimHolder | null) ?? undefined) : undefined;
}

/** Whether the attempt still holds the fence of its own run. */
export async function isHolderRunning(store: RunStore, { runId, attempt }: ClaimHolder): Promise<boolean> {
  const state = (await store.getRun(runId, { omitInput: true }))?.state;
  return state?.status === "running" && state.attempt === attempt;
}

/**
 * Cancels an idle claim's run, or resolves with false if a running attempt holds it. An application that is still alive is
 * fenced out on its next write, and claims again if the thread is unchanged.
 */
export async function releaseAbandonedClaim(store: RunStore, record: RunRecord): Promise<boolean> {
  const holder = readClaimHolder(record);
  if (holder && (await isHolderRunning(store, holder))) return false;
  const text = `The claim on thread ${record.spec.threadId} was released because its owner stopped writing.`;
  const error = errorValue(new AgentmaticError("FencedOut", text, { details: { left: true } }));
  try {
    await store.updateRun(record.spec.runId, end(record, "cancelled", { checkpointId: null, error }));
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Conflict", "NotFound")) throw thrown;
  }
  return true;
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
    omitInput: true,
  })) {
    if (run.spec.graph.name !== invokeGraph.name || !(await isIdle(store, run, beforeMs))) continue;
    const claim = await withInput(store, run);
    if (claim && (await releaseAbandonedClaim(store, claim))) released++;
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
