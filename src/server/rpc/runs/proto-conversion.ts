/** Converts `RunsApi` values to and from protobuf messages. On the wire, "" and 0 mean that a field is absent. */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { type Timestamp, timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import type {
  EncodedRun,
  FleetStatus,
  Follow,
  InterruptView,
  JoinedEvent,
  JoinFrame,
  NewRunOptions,
  OnDisconnect,
  RunResult,
  RunView,
  RunWait,
  ScheduleRequest,
  ScheduleView,
  SubmitRequest,
  ThreadState,
  WaitReason,
} from "../../../run/api/runs-api.ts";
import { type DeliveryOptions, pickDelivery } from "../../../run/events/delivery-options.ts";
import { type ChainLimits, checkChainLimits } from "../../../run/request/chain-limits.ts";
import { checkOneOf } from "../../../run/request/field-validators.ts";
import { type CallerContext, normalizeRunContext } from "../../../run/request/normalize-run-context.ts";
import { normalizeScheduledRun } from "../../../run/request/normalize-scheduled-run.ts";
import type { Durability, RunSettings } from "../../../run/request/run-settings.ts";
import { parseStartTime } from "../../../run/request/start-time.ts";
import type { HandoffReason, Priority, RunAnswer } from "../../../run/run-record.ts";
import {
  contextFromWire,
  contextToWire,
  errorFromWire,
  errorToWire,
  graphFromWire,
  graphToWire,
  kindsFromWire,
  kindsToWire,
  requireField,
  toSafeInteger,
  workerFromWire,
  workerToWire,
} from "../conversion/common-proto-messages.ts";
import {
  kindFromWire,
  kindToWire,
  runKindFromWire,
  runKindToWire,
  statusFromWire,
  statusToWire,
  whenBusyFromWire,
  whenBusyToWire,
} from "../conversion/enums.ts";
import { jsonFromWire, jsonToWire, objectToWire } from "../conversion/json.ts";
import {
  decodeResponseJson,
  encodeResponseJson,
  newValueBudget,
  type ValueBudget,
} from "../conversion/state-in-responses.ts";
import type { RunContext as WireContext } from "../gen/agentmatic/v1/run_pb.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";

/** Returns `{ [name]: text }`, or `{}` if the text is empty. */
export function optionalString<Name extends string>(name: Name, text: string): { readonly [key in Name]?: string } {
  return (text === "" ? {} : { [name]: text }) as { readonly [key in Name]?: string };
}

/** Returns `{ [name]: count }`, or `{}` if the count is 0. */
export function optionalNumber<Name extends string>(name: Name, count: number): { readonly [key in Name]?: number } {
  return (count === 0 ? {} : { [name]: count }) as { readonly [key in Name]?: number };
}

/** Returns `{ [name]: bytes }`, or `{}` if there are no bytes. */
function optionalBytes<Name extends string>(name: Name, bytes: Uint8Array): { readonly [key in Name]?: Uint8Array } {
  return (bytes.length === 0 ? {} : { [name]: bytes }) as { readonly [key in Name]?: Uint8Array };
}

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
    caller: run.caller ?? "",
    user: run.user ?? "",
    correlationId: run.correlationId,
    workerId: run.workerId ?? "",
    checkpointId: run.checkpointId ?? "",
    error: run.error && errorToWire(run.error),
    waiting: run.waiting,
    nextRunId: run.nextRunId ?? "",
    superseded: run.superseded ?? "",
    submittedRunId: run.submittedRunId ?? "",
    parentRunId: run.parentRunId ?? "",
    answer: run.answer && { ...run.answer, at: timestampFromMs(run.answer.atMs) },
    metadata: run.metadata && objectToWire("metadata", run.metadata),
    history: run.history.map(({ attempt, worker, reason, atMs, nextVersion = "" }) => ({
      attempt,
      workerId: worker,
      reason,
      at: timestampFromMs(atMs),
      nextVersion,
    })),
  });
}

export function runFromWire(path: string, message: wire.Run | undefined): RunView {
  const run = requireField(path, message);
  return {
    runId: run.runId,
    threadId: run.threadId,
    graph: graphFromWire(requireField(`${path}.graph`, run.graph)),
    status: statusFromWire(`${path}.status`, run.status),
    attempt: run.attempt,
    active: run.active,
    cancelRequested: run.cancelRequested,
    createdAtMs: msOf(run.createdAt),
    correlationId: run.correlationId,
    ...optionalString("caller", run.caller),
    ...optionalString("user", run.user),
    ...optionalString("workerId", run.workerId),
    ...optionalString("checkpointId", run.checkpointId),
    ...(run.metadata ? { metadata: run.metadata } : {}),
    ...(run.error ? { error: errorFromWire(run.error) } : {}),
    ...(run.waiting ? { waiting: waitFromWire(run.waiting) } : {}),
    ...optionalString("nextRunId", run.nextRunId),
    ...(run.superseded ? { superseded: run.superseded as NonNullable<RunView["superseded"]> } : {}),
    ...optionalString("submittedRunId", run.submittedRunId),
    ...optionalString("parentRunId", run.parentRunId),
    ...(run.answer ? { answer: answerFromWire(run.answer) } : {}),
    history: run.history.map(({ attempt, workerId, reason, at, nextVersion }) => ({
      attempt,
      worker: workerId,
      ...optionalString("nextVersion", nextVersion),
      // The reason is not validated: it is only displayed, and a newer server may add reasons.
      reason: reason as HandoffReason,
      atMs: msOf(at),
    })),
  };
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

function answerFromWire({ subject, caller, user, at }: wire.RunAnswer): RunAnswer {
  return {
    ...optionalString("subject", subject),
    ...optionalString("caller", caller),
    ...optionalString("user", user),
    atMs: msOf(at),
  };
}

type WireFollow = Pick<wire.GetRequest, "follow" | "followOnlyWaits">;

export function followToWire(follow: Follow | undefined): WireFollow {
  return { follow: Boolean(follow), followOnlyWaits: follow === "waits" };
}

export function followFromWire({ follow, followOnlyWaits }: WireFollow): { readonly follow: Follow } | undefined {
  return follow ? { follow: followOnlyWaits ? "waits" : true } : undefined;
}

function waitFromWire({ reason, message, untilMs, signal }: wire.RunWait): RunWait {
  return {
    reason: reason as WaitReason,
    message,
    ...(untilMs === undefined ? {} : { untilMs }),
    ...(signal && { signal }),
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

export function callerToWire(context: CallerContext = {}): WireContext {
  return contextToWire({ correlationId: "", ...normalizeRunContext(context) });
}

export function optionsToWire(options: NewRunOptions): wire.RunOptions {
  const { context, settings } = options;
  return create(wire.RunOptionsSchema, {
    runId: options.runId ?? "",
    version: options.version ?? "",
    context: context && callerToWire(context),
    whenBusy: options.whenBusy ? whenBusyToWire(options.whenBusy) : wire.WhenBusy.UNSPECIFIED,
    maxSteps: options.maxSteps ?? 0,
    maxAttempts: options.maxAttempts ?? 0,
    deadlineMs: BigInt(options.deadlineMs ?? 0),
    settings: settings && settingsToWire(settings),
    key: options.key ?? "",
    priority: options.priority ?? "",
    events: kindsToWire(options.events ?? []),
    webhook: options.webhook ?? "",
    metadata: options.metadata && objectToWire("metadata", options.metadata),
    ...deliveryToWire(options),
  });
}

export function optionsFromWire(options: wire.RunOptions | undefined): NewRunOptions {
  if (!options) return {};
  const { correlationId, ...context } = contextFromWire(options.context);
  return {
    ...optionalString("runId", options.runId),
    ...optionalString("version", options.version),
    context: { ...context, ...optionalString("correlationId", correlationId) },
    ...(options.whenBusy === wire.WhenBusy.UNSPECIFIED
      ? {}
      : { whenBusy: whenBusyFromWire("options.when_busy", options.whenBusy) }),
    ...optionalNumber("maxSteps", options.maxSteps),
    ...optionalNumber("maxAttempts", options.maxAttempts),
    ...optionalNumber("deadlineMs", toSafeInteger("options.deadline_ms", options.deadlineMs)),
    ...optionalString("key", options.key),
    // The priority is validated when the run record is created.
    ...(options.priority === "" ? {} : { priority: options.priority as Priority }),
    ...(options.settings ? { settings: settingsFromWire(options.settings) } : {}),
    ...(options.events.length > 0 ? { events: kindsFromWire("options.events", options.events) } : {}),
    ...(options.metadata ? { metadata: options.metadata } : {}),
    ...optionalString("webhook", options.webhook),
    ...deliveryFromWire(options),
  };
}

type WireDelivery = Pick<wire.RunOptions, "omitOutput" | "mergeTokens">;

export function deliveryToWire(options: DeliveryOptions): WireDelivery {
  const { output = true, mergeTokens = false } = pickDelivery(options);
  return { omitOutput: !output, mergeTokens };
}

export function deliveryFromWire({ omitOutput, mergeTokens }: Partial<WireDelivery>): DeliveryOptions {
  return pickDelivery({ output: !omitOutput, mergeTokens });
}

export function submissionToWire(request: SubmitRequest): wire.SubmitRequest {
  const { graph, threadId = "", input, checkpointId = "", encoded } = request;
  const start = parseStartTime(request);
  return create(wire.SubmitRequestSchema, {
    graph,
    threadId,
    checkpointId,
    options: optionsToWire(request),
    ...(input === undefined ? {} : { input: jsonToWire("input", input) }),
    ...(encoded ? { encoded: { ...encoded, kind: runKindToWire(encoded.kind) } } : {}),
    ...(start && ("atMs" in start ? { startAt: timestampFromMs(start.atMs) } : { delayMs: BigInt(start.delayMs) })),
  });
}

export function submissionFromWire(message: wire.SubmitRequest): SubmitRequest {
  const { graph, threadId, input, checkpointId, options, encoded, startAt, delayMs } = message;
  return {
    graph,
    ...optionalString("threadId", threadId),
    ...(input ? { input: jsonFromWire("input", input) } : {}),
    ...optionalString("checkpointId", checkpointId),
    ...optionsFromWire(options),
    ...(encoded ? { encoded: encodedFromWire(encoded) } : {}),
    ...(startAt && { startAt: new Date(timestampMs(startAt)) }),
    ...optionalNumber("delayMs", toSafeInteger("delay_ms", delayMs)),
  };
}

function encodedFromWire({ kind, input, settings }: wire.EncodedRun): EncodedRun {
  return { kind: runKindFromWire("encoded.kind", kind), input, ...optionalBytes("settings", settings) };
}

export function scheduleToWire(schedule: ScheduleRequest & Partial<Omit<ScheduleView, "run">>): wire.Schedule {
  const { scheduleId, cron = "", timeZone = "", atMs, run, nextMs, lastRunId = "", problem = "" } = schedule;
  return create(wire.ScheduleSchema, {
    scheduleId,
    cron,
    timeZone,
    run: submissionToWire(run),
    lastRunId,
    problem,
    overlap: schedule.overlap ?? "",
    paused: schedule.isPaused ?? false,
    ...(schedule.skippedMs === undefined ? {} : { skipped: timestampFromMs(schedule.skippedMs) }),
    ...(atMs === undefined ? {} : { at: timestampFromMs(atMs) }),
    ...(nextMs === undefined || nextMs === Number.MAX_SAFE_INTEGER ? {} : { next: timestampFromMs(nextMs) }),
  });
}

/**
 * Omits the input and options of a schedule that would make the whole list unreadable. HTTP accepts deeper input than
 * protobuf can carry, and version 0.1.0 stored options without checking them.
 */
export function listedScheduleToWire(schedule: ScheduleView): wire.Schedule {
  const schema = wire.ListSchedulesResponseSchema;
  try {
    const message = scheduleToWire(schedule);
    const received = fromBinary(schema, toBinary(schema, create(schema, { schedules: [message] })));
    scheduleFromWire("schedule", received.schedules[0]);
    return message;
  } catch {
    const { graph, threadId = "" } = schedule.run;
    const note =
      "The run's input and options are omitted, because RPC cannot carry them. Read them with GET /schedules.";
    const problem = schedule.problem ? `${note} ${schedule.problem}` : note;
    return scheduleToWire({ ...schedule, run: { graph, threadId }, problem });
  }
}

export function scheduleFromWire(path: string, message: wire.Schedule | undefined): ScheduleView {
  const { scheduleId, cron, timeZone, at, run, next, lastRunId, problem, overlap, skipped, paused } = requireField(
    path,
    message,
  );
  const { runId: _made, ...started } = submissionFromWire(requireField(`${path}.run`, run));
  return {
    scheduleId,
    run: normalizeScheduledRun(started),
    nextMs: next ? timestampMs(next) : Number.MAX_SAFE_INTEGER,
    ...optionalString("cron", cron),
    ...optionalString("timeZone", timeZone),
    ...(at ? { atMs: timestampMs(at) } : {}),
    ...optionalString("lastRunId", lastRunId),
    ...optionalString("problem", problem),
    ...(overlap ? { overlap: overlap as NonNullable<ScheduleView["overlap"]> } : {}),
    ...(skipped ? { skippedMs: timestampMs(skipped) } : {}),
    ...(paused ? { isPaused: true } : {}),
  };
}

function settingsToWire(settings: RunSettings): wire.RunSettings {
  const { context, durability, maxConcurrency, budget, interruptBefore, interruptAfter, subgraphs } = settings;
  // The message would drop a misspelled limit.
  if (settings.chainLimits !== undefined) checkChainLimits(settings.chainLimits);
  return create(wire.RunSettingsSchema, {
    ...(context ? { context: objectToWire("settings.context", context) } : {}),
    durability: durability ?? "",
    maxConcurrency: maxConcurrency ?? 0,
    ...(budget ? { budget } : {}),
    ...(settings.chainLimits ? { chainLimits: settings.chainLimits } : {}),
    interruptBefore: [...(interruptBefore ?? [])],
    interruptAfter: [...(interruptAfter ?? [])],
    subgraphs: subgraphs ?? false,
    keepStoppedText: settings.keepStoppedText ?? "",
    steering: settings.steering ?? false,
    chat: settings.chat ?? false,
  });
}

function settingsFromWire(settings: wire.RunSettings): RunSettings {
  const { context, durability, maxConcurrency, budget, interruptBefore, interruptAfter, subgraphs } = settings;
  return {
    ...(context ? { context } : {}),
    // The service validates this with the other settings.
    ...(durability === "" ? {} : { durability: durability as Durability }),
    ...optionalNumber("maxConcurrency", maxConcurrency),
    ...(budget ? { budget: budgetFromWire(budget) } : {}),
    ...(settings.chainLimits ? { chainLimits: chainLimitsFromWire(settings.chainLimits) } : {}),
    ...(interruptBefore.length > 0 ? { interruptBefore } : {}),
    ...(interruptAfter.length > 0 ? { interruptAfter } : {}),
    ...(subgraphs ? { subgraphs } : {}),
    ...(settings.keepStoppedText ? { keepStoppedText: settings.keepStoppedText as "none" | "root" | "all" } : {}),
    ...(settings.steering ? { steering: true } : {}),
    ...(settings.chat ? { chat: true } : {}),
  };
}

function chainLimitsFromWire({ timeoutMs, maxSteps, budget }: wire.ChainLimits): ChainLimits {
  return {
    ...(timeoutMs === undefined ? {} : { timeoutMs }),
    ...(maxSteps === undefined ? {} : { maxSteps }),
    ...(budget ? { budget: budgetFromWire(budget) } : {}),
  };
}

function budgetFromWire({ tokens, cost }: wire.Budget): NonNullable<RunSettings["budget"]> {
  return { ...(tokens === undefined ? {} : { tokens }), ...(cost === undefined ? {} : { cost }) };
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

export function fleetToWire(fleet: FleetStatus): wire.WorkersResponse {
  return create(wire.WorkersResponseSchema, {
    coordinatorId: fleet.coordinatorId,
    consensus: fleet.consensus ?? "",
    clockSkewMs: fleet.clockSkewMs ?? 0,
    leader: fleet.leader ?? "",
    activity: [...(fleet.activity ?? [])],
    queueDepth: fleet.queueDepth,
    workers: fleet.workers.map(({ info, address, healthy, draining, active, permits }) => ({
      worker: workerToWire(info),
      address,
      healthy,
      draining,
      active,
      permits,
    })),
    problems: fleet.problems.map(({ address, error }) => ({ address, error: errorToWire(error) })),
  });
}

export function fleetFromWire(message: wire.WorkersResponse): FleetStatus {
  const { coordinatorId, queueDepth, workers, problems, consensus, leader, clockSkewMs } = message;
  const activity = message.activity.map(({ $typeName: _, ...sample }) => sample);
  return {
    coordinatorId,
    ...optionalString("consensus", consensus),
    ...(clockSkewMs ? { clockSkewMs } : {}),
    ...optionalString("leader", leader),
    ...(activity.length > 0 ? { activity } : {}),
    queueDepth,
    workers: workers.map(({ worker, address, healthy, draining, active, permits }, index) => ({
      info: workerFromWire(`workers[${index}].worker`, worker),
      address,
      healthy,
      draining,
      active,
      permits,
    })),
    problems: problems.map(({ address, error }, index) => ({
      address,
      error: errorFromWire(requireField(`problems[${index}].error`, error)),
    })),
  };
}

function msOf(at: Timestamp | undefined): number {
  return at ? timestampMs(at) : 0;
}
