/** Builds the request that retries a failed run from its last checkpoint, or from its input if it has none. */

import { encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { readPublishedDetails } from "../../checkpoint/langgraph/hosted-graph-checkpoint-copy.ts";
import type { CoordinatorCore } from "../../coordinator/coordinator-core.ts";
import type { ResumeValues } from "../../engine/interrupts/resume-values.ts";
import { AgentmaticError } from "../../errors.ts";
import { ownerOf } from "../../run/owner.ts";
import type { JsonObject } from "../../run/request/json-types.ts";
import { currentGraph, type RunRecord } from "../../run/run-record.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import type { CallerRule } from "../bind-caller-residency-rule.ts";
import { resolveGraphVersion } from "./resolve-graph-version.ts";

/** Throws `FailedPrecondition` if the thread has advanced since the run, or if no worker serves the graph. */
export async function prepareRetryRequest(
  coordinator: CoordinatorCore,
  record: RunRecord,
  retryRunId: string,
  callerRule: CallerRule | undefined,
): Promise<BoundRequest> {
  const { saver } = coordinator;
  const { spec } = record;
  const { runId, threadId, graph, kind, input, fromCheckpointId, correlationId, key, priority } = spec;
  const [newest] = await saver.list({ threadId, runId, limit: 1 });
  // An adopted LangGraph.js checkpoint is older than the run, and does not contain its input.
  const last = newest && readPublishedDetails(newest.checkpoint)?.adopted ? undefined : newest;
  if (last && (await saver.head(threadId))?.checkpointId !== last.checkpoint.checkpointId) {
    const text = `Cannot retry run ${runId}: its thread has newer checkpoints. Instead, fork it from checkpoint ${last.checkpoint.checkpointId}.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  await coordinator.connect();
  const start = last
    ? { kind: "resume" as const, input: encodeValue({ kind: "none" } satisfies ResumeValues) }
    : { kind, input, ...(fromCheckpointId === undefined ? {} : { fromCheckpointId }) };
  return {
    runId: retryRunId,
    threadId,
    graph: await resolveGraphVersion(coordinator, graph.name, threadId, currentGraph(record).version),
    context: { correlationId, ...ownerOf(spec) },
    ...(callerRule ? { within: [callerRule] } : {}),
    ...(spec.maxSteps === 0 ? {} : { maxSteps: spec.maxSteps }),
    maxAttempts: spec.maxAttempts,
    ...(spec.deadlineMs === undefined ? {} : { deadlineMs: spec.deadlineMs }),
    ...(key === undefined ? {} : { key }),
    ...(priority === undefined ? {} : { priority }),
    ...(spec.settings ? { settings: spec.settings } : {}),
    ...(spec.metadata === undefined ? {} : { metadata: JSON.parse(spec.metadata) as JsonObject }),
    events: [],
    // A queued resume would continue from the preceding run's state, not the failed run's. Only fresh input can wait.
    whenBusy: start.kind === "input" ? "enqueue" : "reject",
    ...start,
  };
}
