/** Converts runs, their events and results, and thread states to and from protobuf messages. */

import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { RunLine } from "../../../run/api/run-response-types.ts";
import type {
  FollowUntil,
  InterruptView,
  JoinedEvent,
  JoinFrame,
  OnDisconnect,
  RunResult,
  RunView,
  RunWait,
  ThreadState,
  WaitOptions,
  WaitReason,
} from "../../../run/api/runs-api.ts";
import { checkOneOf } from "../../../run/request/field-validators.ts";
import type { AttemptRecord, HandoffReason, RunAnswer } from "../../../run/run-record.ts";
import {
  errorFromWire,
  errorToWire,
  graphFromWire,
  graphToWire,
  requireField,
  toSafeInteger,
} from "../conversion/common-proto-messages.ts";
import { kindFromWire, kindToWire, statusFromWire, statusToWire } from "../conversion/enums.ts";
import { objectToWire } from "../conversion/json.ts";
import { msOf, optionalBytes, optionalString } from "../conversion/optional-fields.ts";
import {
  decodeResponseJson,
  encodeResponseJson,
  newValueBudget,
  type ValueBudget,
} from "../conversion/state-in-responses.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";

export function runToWire(run: RunView): wire.Run {
  return create(wire.RunSchema, {
    runId: run.runId,
    threadId: run.threadId,
    graph: graphToWire(run.graph),
    status: statusToWire(run.status),
    attempt: run.attempt,
    active: run.active,
    cancelRequested: run.cancelRequested,
    createdAt: timestampFromMs(run.createdAtMs),
    ...(run.endedAtMs !== undefined && { endedAt: timestampFromMs(run.endedAtMs) }),
    caller: run.caller ?? "",
    user: run.user ?? "",
    correlationId: run.correlationId,
    workerId: run.workerId ?? "",
    checkpointId: run.checkpointId ?? "",
    error: run.error && errorToWire(run.error),
    waiting: run.waiting && {
      ...run.waiting,
      blockedBy: [...(run.waiting.blockedBy ?? [])],
      inputJson: JSON.stringify(run.waiting.input),
    },
    rejection: run.rejection && errorToWire(run.rejection),
    after: run.after ?? "",
    resumeKey: run.resumeKey ?? "",
    isAnswerPending: run.isAnswerPending ?? false,
    superseded: run.superseded ?? "",
    replacedBy: run.replacedBy ?? "",
    parentRunId: run.parentRunId ?? "",
    submittedBy: run.submittedBy ?? "",
    usage: [...(run.usage ?? [])],
    tenant: run.tenant ?? "",
    answer: run.answer && answerToWire(run.answer),
    metadata: run.metadata && objectToWire("metadata", run.metadata),
    history: run.history.map(pastAttemptToWire),
    unhandledSignals: (run.unhandledSignals ?? []).map(({ name, count, lastSentAtMs }) => ({
      name,
      count,
      lastSentAt: timestampFromMs(lastSentAtMs),
    })),
  });
}

export function runFromWire(path: string, message: wire.Run | undefined): RunView {
  const run = requireField(path, message);
  const unhandledSignals = run.unhandledSignals.map(({ name, count, lastSentAt }) => ({
    name,
    count,
    lastSentAtMs: msOf(lastSentAt),
  }));
  return {
    runId: run.runId,
    threadId: run.threadId,
    graph: graphFromWire(requireField(`${path}.graph`, run.graph)),
    status: statusFromWire(`${path}.status`, run.status),
    attempt: run.attempt,
    active: run.active,
    cancelRequested: run.cancelRequested,
    createdAtMs: msOf(run.createdAt),
    ...(run.endedAt && { endedAtMs: msOf(run.endedAt) }),
    correlationId: run.correlationId,
    ...optionalString("caller", run.caller),
    ...optionalString("user", run.user),
    ...optionalString("workerId", run.workerId),
    ...optionalString("checkpointId", run.checkpointId),
    ...(run.metadata ? { metadata: run.metadata } : {}),
    ...(run.error ? { error: errorFromWire(run.error) } : {}),
    ...(run.waiting ? { waiting: waitFromWire(run.waiting) } : {}),
    ...(run.rejection ? { rejection: errorFromWire(run.rejection) } : {}),
    ...optionalString("after", run.after),
    ...optionalString("resumeKey", run.resumeKey),
    ...(run.isAnswerPending && { isAnswerPending: true }),
    ...(run.superseded === "replaced" ? { superseded: run.superseded } : {}),
    ...optionalString("replacedBy", run.replacedBy),
    ...optionalString("parentRunId", run.parentRunId),
    ...optionalString("submittedBy", run.submittedBy),
    ...(run.usage.length > 0 && {
      usage: run.usage.map(({ $typeName: _type, $unknown: _unknown, ...usage }) => usage),
    }),
    ...optionalString("tenant", run.tenant),
    ...(run.answer ? { answer: answerFromWire(run.answer) } : {}),
    history: run.history.map(pastAttemptFromWire),
    ...(unhandledSignals.length > 0 && { unhandledSignals }),
  };
}

export function pastAttemptToWire({
  attempt,
  worker,
  reason,
  atMs,
  nextVersion = "",
}: AttemptRecord): wire.PastAttempt {
  return create(wire.PastAttemptSchema, { attempt, workerId: worker, reason, at: timestampFromMs(atMs), nextVersion });
}

export function pastAttemptFromWire({ attempt, workerId, reason, at, nextVersion }: wire.PastAttempt): AttemptRecord {
  return {
    attempt,
    worker: workerId,
    ...optionalString("nextVersion", nextVersion),
    // The reason is not validated: it is only displayed, and a newer server may add reasons.
    reason: reason as HandoffReason,
    atMs: msOf(at),
  };
}

export function answerToWire(answer: RunAnswer): wire.RunAnswer {
  return create(wire.RunAnswerSchema, { ...answer, at: timestampFromMs(answer.atMs) });
}

export function resultToWire({ run, output, interrupts, encoded }: RunResult): wire.RunResult {
  if (encoded) return create(wire.RunResultSchema, { run: runToWire(run), encoded });
  const budget = newValueBudget();
  const [value, outputJson] = encodeResponseJson("output", output, budget);
  return create(wire.RunResultSchema, {
    run: runToWire(run),
    output: value,
    outputJson,
    interrupts: interrupts.map((interrupt) => interruptToWire(interrupt, budget)),
  });
}

export function resultFromWire(path: string, message: wire.RunResult | undefined): RunResult {
  const { run, output, outputJson, interrupts, encoded } = requireField(path, message);
  return {
    run: runFromWire(`${path}.run`, run),
    output: decodeResponseJson(`${path}.output`, output, outputJson),
    interrupts: interrupts.map(interruptFromWire),
    ...(encoded
      ? { encoded: { ...optionalBytes("values", encoded.values), ...optionalBytes("interrupts", encoded.interrupts) } }
      : {}),
  };
}

function interruptToWire(interrupt: InterruptView, budget: ValueBudget): wire.Interrupt {
  const [value, valueJson] = encodeResponseJson("value", interrupt.value, budget);
  const { id, inputWithDefaults, responseSchema } = interrupt;
  const inputWithDefaultsJson = inputWithDefaults === undefined ? undefined : JSON.stringify(inputWithDefaults);
  const responseSchemaJson = responseSchema === undefined ? undefined : JSON.stringify(responseSchema);
  return create(wire.InterruptSchema, { id, value, valueJson, inputWithDefaultsJson, responseSchemaJson });
}

export function answerFromWire({ subject, caller, user, at }: wire.RunAnswer): RunAnswer {
  return {
    ...optionalString("subject", subject),
    ...optionalString("caller", caller),
    ...optionalString("user", user),
    atMs: msOf(at),
  };
}

export function untilFromWire({ until }: Pick<wire.WaitRequest, "until">): Pick<WaitOptions, "until"> {
  // The service validates it.
  return until ? { until: until as FollowUntil } : {};
}

function waitFromWire({ reason, message, untilMs, signal, blockedBy, line, inputJson }: wire.RunWait): RunWait {
  const blockers = blockedBy.map((run) => ({ runId: run.runId, reason: run.reason as WaitReason }));
  return {
    reason: reason as WaitReason,
    message,
    ...(untilMs === undefined ? {} : { untilMs }),
    ...(signal && { signal }),
    ...(blockers.length > 0 && { blockedBy: blockers }),
    ...(line && { line: lineFromWire(line) }),
    ...(inputJson !== undefined && { input: JSON.parse(inputJson) }),
  };
}

function lineFromWire({ kind, name, value, limit, place, runAhead, isDebounced }: wire.RunLine): RunLine {
  return {
    kind: kind as RunLine["kind"],
    name,
    limit,
    ...(value !== undefined && { value }),
    ...(place !== undefined && { place }),
    ...(runAhead !== undefined && { runAhead }),
    ...(isDebounced && { isDebounced }),
  };
}

function interruptFromWire(interrupt: wire.Interrupt): InterruptView {
  const { id, value, valueJson, inputWithDefaultsJson, responseSchemaJson } = interrupt;
  return {
    id,
    value: decodeResponseJson("interrupt.value", value, valueJson),
    ...(inputWithDefaultsJson && { inputWithDefaults: JSON.parse(inputWithDefaultsJson) }),
    ...(responseSchemaJson && { responseSchema: JSON.parse(responseSchemaJson) }),
  };
}

export function frameToWire(frame: JoinFrame): wire.JoinResponse {
  if (frame.type === "end")
    return create(wire.JoinResponseSchema, { frame: { case: "end", value: resultToWire(frame) } });
  const [data, dataJson] = encodeResponseJson("data", frame.data);
  const event = create(wire.JoinedEventSchema, {
    id: frame.id,
    kind: kindToWire(frame.kind),
    attempt: frame.attempt,
    seq: BigInt(frame.seq),
    ns: frame.ns,
    node: frame.node,
    taskId: frame.taskId,
    correlationId: frame.correlationId,
    ...(frame.encoded ? { encoded: frame.encoded } : { data, dataJson }),
    cached: frame.cached ?? false,
    notDurable: frame.durable === false,
  });
  return create(wire.JoinResponseSchema, { frame: { case: frame.kind === "gap" ? "gap" : "event", value: event } });
}

/** Undefined for a heartbeat, and for a frame of a kind that only a newer server knows. */
export function frameFromWire({ frame }: wire.JoinResponse): JoinFrame | undefined {
  if (frame.case === "end") return { type: "end", ...resultFromWire("end", frame.value) };
  return frame.case === "event" || frame.case === "gap" ? eventFromWire(frame.value) : undefined;
}

function eventFromWire(event: wire.JoinedEvent): JoinedEvent {
  return {
    type: "event",
    id: event.id,
    kind: kindFromWire("event.kind", event.kind),
    attempt: event.attempt,
    seq: toSafeInteger("event.seq", event.seq),
    ns: event.ns,
    node: event.node,
    taskId: event.taskId,
    correlationId: event.correlationId,
    ...(event.cached ? { cached: true as const } : {}),
    ...(event.notDurable ? { durable: false as const } : {}),
    data: decodeResponseJson("event.data", event.data, event.dataJson),
    ...optionalBytes("encoded", event.encoded),
  };
}

export function onDisconnectToWire(onDisconnect: OnDisconnect | undefined): wire.OnDisconnect {
  checkOneOf("onDisconnect", onDisconnect, ["continue", "cancel"]);
  return onDisconnect === "cancel" ? wire.OnDisconnect.CANCEL : wire.OnDisconnect.CONTINUE;
}

export function onDisconnectFromWire(onDisconnect: wire.OnDisconnect): OnDisconnect {
  return onDisconnect === wire.OnDisconnect.CANCEL ? "cancel" : "continue";
}

export function stateToWire(state: ThreadState, budget: ValueBudget = newValueBudget()): wire.ThreadState {
  const [values, valuesJson] = encodeResponseJson("values", state.values, budget);
  return create(wire.ThreadStateSchema, {
    threadId: state.threadId,
    checkpointId: state.checkpointId,
    parentId: state.parentId ?? "",
    runId: state.runId,
    originalRunId: state.originalRunId ?? "",
    step: state.step,
    source: state.source,
    ...(state.createdAtMs === undefined ? {} : { createdAt: timestampFromMs(state.createdAtMs) }),
    values,
    valuesJson,
    next: [...state.next],
    tasksJson: state.tasks ? JSON.stringify(state.tasks) : "",
    interrupts: state.interrupts.map((interrupt) => interruptToWire(interrupt, budget)),
    ns: state.ns,
  });
}

export function stateFromWire(path: string, message: wire.ThreadState | undefined): ThreadState {
  const state = requireField(path, message);
  return {
    threadId: state.threadId,
    checkpointId: state.checkpointId,
    ...optionalString("parentId", state.parentId),
    runId: state.runId,
    ...optionalString("originalRunId", state.originalRunId),
    step: state.step,
    source: state.source,
    ...(state.createdAt ? { createdAtMs: msOf(state.createdAt) } : {}),
    values: decodeResponseJson(`${path}.values`, state.values, state.valuesJson),
    next: state.next,
    ...(state.tasksJson ? { tasks: decodeResponseJson(`${path}.tasks`, undefined, state.tasksJson) as never } : {}),
    interrupts: state.interrupts.map(interruptFromWire),
    ns: state.ns,
  };
}
