/** Converts the requests that start a run to and from protobuf messages. */

import { create } from "@bufbuild/protobuf";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import type { EncodedRun, NewRunOptions, SubmitRequest } from "../../../run/api/runs-api.ts";
import { type DeliveryOptions, pickDelivery } from "../../../run/events/delivery-options.ts";
import { type ChainLimits, checkChainLimits } from "../../../run/request/chain-limits.ts";
import { type CallerContext, normalizeRunContext } from "../../../run/request/normalize-run-context.ts";
import type { Durability, RunSettings } from "../../../run/request/run-settings.ts";
import { parseStartTime } from "../../../run/request/start-time.ts";
import type { Priority } from "../../../run/run-record.ts";
import {
  contextFromWire,
  contextToWire,
  kindsFromWire,
  kindsToWire,
  toSafeInteger,
} from "../conversion/common-proto-messages.ts";
import { runKindFromWire, runKindToWire, whenBusyFromWire, whenBusyToWire } from "../conversion/enums.ts";
import { jsonFromWire, jsonToWire, objectToWire } from "../conversion/json.ts";
import { optionalBytes, optionalNumber, optionalString } from "../conversion/optional-fields.ts";
import type { RunContext as WireContext } from "../gen/agentmatic/v1/run_pb.ts";
import * as wire from "../gen/agentmatic/v1/service_pb.ts";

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
  const { graph, threadId = "", input, checkpointId = "", encoded, signal } = request;
  const start = parseStartTime(request);
  return create(wire.SubmitRequestSchema, {
    graph,
    threadId,
    checkpointId,
    options: optionsToWire(request),
    hasGeneratedId: request.hasGeneratedId ?? false,
    ...(input === undefined ? {} : { input: jsonToWire("input", input) }),
    ...(signal && { signalName: signal[0], signalPayload: jsonToWire("payload", signal[1] ?? null) }),
    ...(encoded ? { encoded: { ...encoded, kind: runKindToWire(encoded.kind) } } : {}),
    ...(start && ("atMs" in start ? { startAt: timestampFromMs(start.atMs) } : { delayMs: BigInt(start.delayMs) })),
  });
}

export function submissionFromWire(message: wire.SubmitRequest): SubmitRequest {
  const { graph, threadId, input, checkpointId, options, encoded, startAt, delayMs, signalName, signalPayload } =
    message;
  const payload = signalPayload ? jsonFromWire("signal_payload", signalPayload) : null;
  return {
    graph,
    ...optionalString("threadId", threadId),
    ...(input ? { input: jsonFromWire("input", input) } : {}),
    ...optionalString("checkpointId", checkpointId),
    ...optionsFromWire(options),
    ...(message.hasGeneratedId && { hasGeneratedId: true }),
    ...((signalName || signalPayload) && { signal: [signalName, payload] }),
    ...(encoded ? { encoded: encodedFromWire(encoded) } : {}),
    ...(startAt && { startAt: new Date(timestampMs(startAt)) }),
    ...optionalNumber("delayMs", toSafeInteger("delay_ms", delayMs)),
  };
}

function encodedFromWire({ kind, input, settings }: wire.EncodedRun): EncodedRun {
  return { kind: runKindFromWire("encoded.kind", kind), input, ...optionalBytes("settings", settings) };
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
