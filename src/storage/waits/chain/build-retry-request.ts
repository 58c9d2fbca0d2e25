/** Builds the request that retries a failed run from its last checkpoint, or from its input if it has none. */

import { isHeldRun, retryRunId, submittedRunId } from "../../../run/chain-links.ts";
import { refuseRetry } from "../../../run/errors/retry-refusals.ts";
import { isTerminal, type RunRecord } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import { encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { readPublishedDetails } from "../../checkpoint/format/hosted-graph-checkpoint-copy.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { hasDelivered } from "./answer-binding.ts";
import { inheritOptions } from "./inherit-options.ts";
import { readCurrentRun } from "./read-chain.ts";

/** The caller chooses the graph's version. */
export type RetryRequest = Omit<BoundRequest, "graph"> & { readonly runId: string };

/**
 * @param beforeReadingState Checks the thread's residency rule, unless the caller has done so.
 * @throws `FailedPrecondition` if the thread has advanced since the run.
 */
export async function buildRetryRequest(
  saver: Saver,
  record: RunRecord,
  beforeReadingState?: () => Promise<unknown>,
): Promise<RetryRequest> {
  const { spec } = record;
  const { runId, threadId } = spec;
  const previous = spec.chain?.link === "wake" ? await saver.getRun(spec.chain.after) : undefined;
  // The cancellation of a held run does not carry that run's input.
  const { kind, input, fromCheckpointId } = previous && isHeldRun(previous) ? previous.spec : spec;
  const [newest] = await saver.list({ threadId, runId, limit: 1 });
  // An adopted LangGraph.js checkpoint is older than the run, and does not contain its input.
  const last = newest && readPublishedDetails(newest.checkpoint)?.adopted ? undefined : newest;
  if (last && (await saver.head(threadId))?.checkpointId !== last.checkpoint.checkpointId) {
    const text = `its thread has newer checkpoints. Instead, fork it from checkpoint ${last.checkpoint.checkpointId}`;
    throw refuseRetry("thread-advanced", text);
  }
  const resumesHead = !last && kind === "resume" && fromCheckpointId === undefined;
  const current = resumesHead ? await readCurrentRun(saver, threadId) : undefined;
  const isReplaced =
    current && (current.ticket > record.ticket || (spec.chain && submittedRunId(current.spec) !== spec.chain.id));
  if (isReplaced && isTerminal(current.state.status))
    throw refuseRetry("thread-advanced", `run ${submittedRunId(current.spec)} has continued its thread since`);
  if (resumesHead) await beforeReadingState?.();
  // An answer that was sent twice would also reach the next question.
  const isApplied = last !== undefined || (resumesHead && hasDelivered(await saver.get(threadId, ""), runId));
  const start = isApplied
    ? { kind: "resume" as const, input: encodeValue({ kind: "none" }) }
    : { kind, input, ...(fromCheckpointId === undefined ? {} : { fromCheckpointId }) };
  return {
    runId: retryRunId(runId),
    threadId,
    ...inheritOptions(spec, "retry"),
    events: [],
    // A queued resume would continue from the preceding run's state, not the failed run's. Only fresh input can wait.
    whenBusy: start.kind === "input" ? "enqueue" : "reject",
    ...start,
  };
}
