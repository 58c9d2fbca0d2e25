/** Builds the request that retries a failed run from its last checkpoint, or from its input if it has none. */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import type { ResumeValues } from "../../../engine/interrupts/resume-values.ts";
import { AgentmaticError } from "../../../errors.ts";
import { isHeldRun, retryRunId, submittedRunId } from "../../../run/chain-links.ts";
import { currentGraph, isTerminal, type RunRecord } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { readPublishedDetails } from "../../../storage/checkpoint/langgraph/hosted-graph-checkpoint-copy.ts";
import { hasDelivered } from "../../../storage/waits/chain/answer-binding.ts";
import { inheritOptions } from "../../../storage/waits/chain/inherit-options.ts";
import { readCurrentRun } from "../../../storage/waits/chain/read-chain.ts";
import type { CallerRule } from "../bind-caller-residency-rule.ts";
import { resolveGraphVersion } from "./resolve-graph-version.ts";

/** Throws `FailedPrecondition` if the thread has advanced since the run, or if no worker serves the graph. */
export async function prepareRetryRequest(
  coordinator: CoordinatorCore,
  record: RunRecord,
  callerRule: CallerRule | undefined,
): Promise<BoundRequest> {
  const { saver } = coordinator;
  const { spec } = record;
  const { runId, threadId, graph } = spec;
  const previous = spec.chain?.link === "wake" ? await saver.getRun(spec.chain.after) : undefined;
  // The cancellation of a held run does not carry that run's input.
  const { kind, input, fromCheckpointId } = previous && isHeldRun(previous) ? previous.spec : spec;
  const [newest] = await saver.list({ threadId, runId, limit: 1 });
  // An adopted LangGraph.js checkpoint is older than the run, and does not contain its input.
  const last = newest && readPublishedDetails(newest.checkpoint)?.adopted ? undefined : newest;
  if (last && (await saver.head(threadId))?.checkpointId !== last.checkpoint.checkpointId) {
    const text = `Cannot retry run ${runId}: its thread has newer checkpoints. Instead, fork it from checkpoint ${last.checkpoint.checkpointId}.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  const resumesHead = !last && kind === "resume" && fromCheckpointId === undefined;
  const current = resumesHead ? await readCurrentRun(saver, threadId) : undefined;
  const isReplaced =
    current && (current.ticket > record.ticket || (spec.chain && submittedRunId(current.spec) !== spec.chain.id));
  if (isReplaced && isTerminal(current.state.status)) {
    const text = `Cannot retry run ${runId}: run ${current.spec.runId} has continued its thread since.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  await coordinator.connect();
  if (resumesHead) await coordinator.enforcer.checkThread(threadId);
  // An answer that was sent twice would also reach the next question.
  const isApplied = last !== undefined || (resumesHead && hasDelivered(await saver.get(threadId, ""), runId));
  const start = isApplied
    ? { kind: "resume" as const, input: encodeValue({ kind: "none" } satisfies ResumeValues) }
    : { kind, input, ...(fromCheckpointId === undefined ? {} : { fromCheckpointId }) };
  return {
    runId: retryRunId(runId),
    threadId,
    graph: await resolveGraphVersion(coordinator, graph.name, threadId, currentGraph(record).version),
    ...inheritOptions(spec, "retry"),
    ...(callerRule ? { within: [callerRule] } : {}),
    events: [],
    // A queued resume would continue from the preceding run's state, not the failed run's. Only fresh input can wait.
    whenBusy: start.kind === "input" ? "enqueue" : "reject",
    ...start,
  };
}
