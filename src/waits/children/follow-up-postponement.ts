/** A follow-up is automatically submitted input, so it must not replace work that someone can still continue. */
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";
import { isTerminal } from "../../run/run-record.ts";
import { currentRunOf, readLatestRun, readThreadRuns } from "../chain/read-chain.ts";

/** The `details.reason` of a follow-up run that cancelled itself, and that another will repeat. */
export const postponedReason = "postponed";
/** A pending follow-up is polled and delays retention, so it does not wait for ever for a retry. */
const retryWindowMs = 86_400_000;

/** Whether the thread's work is paused, has failed recently, or is about to be continued. */
export async function mustPostponeFollowUp(
  saver: Saver,
  head: StoredCheckpoint | undefined,
  nowMs: number,
): Promise<boolean> {
  let run = head && (await saver.getRun(head.checkpoint.runId));
  if (run?.spec.kind === "update")
    run = currentRunOf(
      (await readThreadRuns(saver, run.spec.threadId)).filter(({ state }) => isTerminal(state.status)),
    );
  if (!run) return false;
  const { spec, state } = await readLatestRun(saver, run);
  if (state.status === "failed" || state.status === "dead")
    return nowMs < (state.outcome?.atMs ?? spec.createdAtMs) + retryWindowMs;
  return state.status !== "succeeded" && state.status !== "cancelled";
}
