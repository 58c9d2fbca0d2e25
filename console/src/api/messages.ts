/** The generated messages, and conversions between them and plain values. */
import { fromJson, type JsonObject, type JsonValue, toJson } from "@bufbuild/protobuf";
import { type Timestamp, timestampMs, type Value, ValueSchema } from "@bufbuild/protobuf/wkt";
import { isHaltingError } from "../../../src/run/errors/halting-refusals.ts";
import { type RunError, RunStatus, RunStatusSchema } from "../../../src/server/rpc/gen/agentmatic/v1/run_pb.ts";
import type { Run, ThreadState } from "../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";

export * from "../../../src/server/rpc/gen/agentmatic/v1/run_pb.ts";
export * from "../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";

/** Large and deep values arrive as JSON text in a second field. */
export function fromValue(value: Value | undefined, text: string): JsonValue {
  if (text) return JSON.parse(text);
  return value ? toJson(ValueSchema, value) : null;
}

export function toValue(json: JsonValue): Value {
  return fromJson(ValueSchema, json);
}

export function valuesOf(state: ThreadState | undefined): JsonValue {
  return state ? fromValue(state.values, state.valuesJson) : {};
}

export function isObject(value: JsonValue | undefined): value is JsonObject {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

export function toMs(timestamp: Timestamp | undefined): number {
  return timestamp ? timestampMs(timestamp) : 0;
}

export function statusName(status: RunStatus): string {
  return RunStatusSchema.value[status]?.localName.toLowerCase() ?? "unknown";
}

export function isUnfinished({ status }: Run): boolean {
  return status === RunStatus.QUEUED || status === RunStatus.RUNNING;
}

export function canRetry({ status }: Run): boolean {
  return status === RunStatus.FAILED || status === RunStatus.CANCELLED || status === RunStatus.DEAD;
}

/** Whether the run's work is kept for other code, until a retry continues it or a cancellation ends it. */
export function isHalted(error: RunError | undefined): boolean {
  return isHaltingError({ details: { reason: error?.reason ?? "" } });
}

/** Changes when a run has moved on, also from one wait to the next. Queries for what it has done are keyed by this. */
export function revisionOf({ status, attempt, checkpointId, waiting, answer, error }: Run): string {
  const wait = status === RunStatus.INTERRUPTED ? waiting?.message : "";
  return [status, attempt, checkpointId, wait, toMs(answer?.at), error?.message].join();
}

/** Tells a run that continues by itself from one that needs a person. */
export function runStatusName({ status, waiting }: Run): string {
  const needsPerson = !waiting || waiting.reason === "deadline" || waiting.reason === "answer";
  return status === RunStatus.INTERRUPTED && !needsPerson ? "waiting" : statusName(status);
}
