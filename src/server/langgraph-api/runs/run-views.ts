/** Runs in LangGraph's wire format. What only this API knows about a run is kept under a reserved metadata key. */

import type { RunResult, RunView } from "../../../run/api/runs-api.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { Json, JsonObject } from "../../../run/request/json-types.ts";
import type { RunStatus } from "../../../run/run-record.ts";
import { defaultAssistantId } from "../assistants/assistant-records.ts";
import { toClientValues } from "../graphs/message-conversion.ts";
import { toTimestamp } from "../iso-timestamp.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { toRunError } from "../request/error-responses.ts";
import { toPublicId } from "../request/zone-prefixed-ids.ts";
import { isQuestion } from "./is-question.ts";

export type RunSummary = Pick<RunView, "runId" | "threadId" | "status" | "createdAtMs" | "metadata"> & {
  readonly graph: { readonly name: string };
};

export type RunDetails = {
  readonly assistantId?: string;
  readonly strategy?: string;
  readonly streamModes?: readonly string[];
  readonly subgraphs?: boolean;
  /** The run's position on its thread, from 1. */
  readonly ordinal?: number;
  /** True if the run was enqueued while an earlier one was unfinished. */
  readonly wasQueued?: boolean;
  /** Whether the run answers an interrupt. */
  readonly isAnswer?: boolean;
  /** The checkpoint that a hosted graph continues from without changing it. */
  readonly resumedFrom?: string;
  /** The IDs of the interrupts that the run answers. */
  readonly answered?: readonly string[];
  /** When a delayed run was requested. */
  readonly requestedAtMs?: number;
  readonly isStateUpdate?: boolean;
};

export const detailsKey = "__langgraph__";
export const stateUpdateMetadata: JsonObject = { [detailsKey]: { isStateUpdate: true } satisfies RunDetails };

/** In LangGraph, a run that stops at an interrupt has succeeded, and an "interrupted" run was cancelled. */
export const wireStatuses: Readonly<Record<RunStatus, string>> = {
  queued: "pending",
  running: "running",
  succeeded: "success",
  interrupted: "success",
  failed: "error",
  dead: "error",
  cancelled: "interrupted",
};

export function detailsOf({ metadata }: Pick<RunSummary, "metadata">): RunDetails {
  return (metadata?.[detailsKey] ?? {}) as RunDetails;
}

/** State updates and copies execute as runs here, but not in LangGraph. */
export function isGraphRun(run: RunSummary): boolean {
  return !detailsOf(run).isStateUpdate && !isCopyRun(run.runId);
}

export function isCopyRun(runId: string): boolean {
  return runId.endsWith("~fork");
}

export function requestedAtMs(run: RunSummary): number {
  return detailsOf(run).requestedAtMs ?? run.createdAtMs;
}

export function toWireRun(call: ApiCall, run: RunSummary, kwargs: object = {}): JsonObject {
  const { [detailsKey]: _details, ...metadata } = run.metadata ?? {};
  const { assistantId = defaultAssistantId(run.graph.name), strategy = "enqueue", streamModes = [] } = detailsOf(run);
  return {
    run_id: toPublicId(call, run.runId),
    thread_id: toPublicId(call, run.threadId),
    assistant_id: assistantId,
    status: wireStatuses[run.status],
    metadata,
    kwargs: { ...kwargs, stream_mode: streamModes },
    multitask_strategy: strategy,
    created_at: toTimestamp(requestedAtMs(run)),
    updated_at: toTimestamp(requestedAtMs(run)),
  };
}

/** The SDK appends this path to its base URL, so it has no mount prefix. */
export function runPath(call: ApiCall, { threadId, runId }: RunSummary): string {
  // The SDK reads IDs from the path without decoding them.
  const segment = (id: string) => encodeURIComponent(toPublicId(call, id)).replace(/%3A|%40/g, decodeURIComponent);
  return `/threads/${segment(threadId)}/runs/${segment(runId)}`;
}

export function failureOf({
  status,
  error,
}: Pick<RunView, "status" | "error">): ReturnType<typeof toRunError> | undefined {
  if (wireStatuses[status] !== "error") return undefined;
  return toRunError(error ?? { code: "Internal", message: "The run failed." });
}

export async function toWireOutput(call: ApiCall, result: RunResult): Promise<Json> {
  const { run, interrupts } = result;
  const failure = failureOf(run);
  if (failure) return { __error__: failure };
  const values = toClientValues(call.graphs.get(run.graph.name), await readFinalValues(call, result));
  const questions = interrupts.filter(isQuestion);
  if (questions.length === 0) return values;
  return {
    ...(isObject(values) ? (values as JsonObject) : {}),
    __interrupt__: questions.map(({ id, value }) => ({ id, value })),
  };
}

/** LangGraph's server returns the last `values` event, which also has the keys that the output schema leaves out. */
async function readFinalValues({ graphs, runs }: ApiCall, { run, output }: RunResult): Promise<Json> {
  const { threadId, checkpointId, graph } = run;
  const values = output ?? {};
  if (!checkpointId || !isObject(values) || !graphs.get(graph.name)?.plan.hosted) return values;
  const state = await runs.getState({ threadId, checkpointId }).catch(ignoreNotFound);
  return isObject(state?.values) ? { ...(state.values as JsonObject), ...(values as JsonObject) } : values;
}
