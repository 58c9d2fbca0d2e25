/** Converts the messages that start a run on a worker to and from protobuf. */
import { create } from "@bufbuild/protobuf";
import { invalid } from "../../../errors.ts";
import type { EventKind } from "../../../run/events/run-event.ts";
import { checkId } from "../../../run/ids.ts";
import type { Dispatch, InlineRun, NewRun } from "../../../run/worker-protocol-types.ts";
import {
  contextFromWire,
  contextToWire,
  graphFromWire,
  graphToWire,
  kindsFromWire,
  kindsToWire,
  requireField,
  toSafeInteger,
} from "../conversion/common-proto-messages.ts";
import { runKindFromWire, runKindToWire } from "../conversion/enums.ts";
import { jsonFromWire, jsonToWire } from "../conversion/json.ts";
import * as worker from "../gen/agentmatic/v1/worker_pb.ts";

export function dispatchToWire(dispatch: Dispatch): worker.Dispatch {
  return create(worker.DispatchSchema, {
    runId: dispatch.runId,
    threadId: dispatch.threadId,
    attempt: dispatch.attempt,
    graph: graphToWire(dispatch.graph),
    context: contextToWire(dispatch.context),
    events: kindsToWire(dispatch.events),
    inline: dispatch.inline && inlineToWire(dispatch.inline),
    ...(dispatch.leftMs === undefined ? {} : { leftMs: BigInt(dispatch.leftMs) }),
    ...(dispatch.coordinatorRegion !== undefined && { coordinatorRegion: dispatch.coordinatorRegion }),
    zones: Object.entries(dispatch.zones ?? {}).map(([name, regions]) => ({ name, regions: [...regions] })),
    limitLine: dispatch.limitLine ?? "",
    hasConcurrencyLimit: dispatch.hasConcurrencyLimit ?? false,
    isWakeUp: dispatch.isWakeUp ?? false,
    omitOutput: dispatch.omitOutput ?? false,
    epoch: BigInt(dispatch.epoch ?? 0),
  });
}

export function dispatchFromWire(path: string, message: worker.Dispatch): Dispatch {
  const { runId, threadId, attempt } = message;
  checkId(`${path}.run_id`, runId);
  checkId(`${path}.thread_id`, threadId);
  if (attempt < 1) throw invalid(`${path}.attempt`, "must be at least 1");
  return {
    type: "dispatch",
    runId,
    threadId,
    attempt,
    graph: graphFromWire(requireField(`${path}.graph`, message.graph)),
    context: contextFromWire(message.context),
    events: kindsFromWire(`${path}.events`, message.events),
    ...(message.inline ? { inline: inlineFromWire(`${path}.inline`, message.inline) } : {}),
    ...(message.leftMs === undefined ? {} : { leftMs: toSafeInteger(`${path}.left_ms`, message.leftMs) }),
    ...(message.coordinatorRegion !== undefined && { coordinatorRegion: message.coordinatorRegion }),
    ...(message.zones.length === 0
      ? {}
      : { zones: Object.fromEntries(message.zones.map(({ name, regions }) => [name, regions])) }),
    ...(message.limitLine ? { limitLine: message.limitLine } : {}),
    ...(message.hasConcurrencyLimit ? { hasConcurrencyLimit: true } : {}),
    ...(message.isWakeUp ? { isWakeUp: true } : {}),
    ...(message.omitOutput ? { omitOutput: true } : {}),
    ...(message.epoch === 0n ? {} : { epoch: toSafeInteger(`${path}.epoch`, message.epoch) }),
  };
}

function inlineToWire({ kind, input, maxSteps, settings, fromCheckpointId, deadlineMs }: InlineRun): worker.InlineRun {
  return create(worker.InlineRunSchema, {
    kind: runKindToWire(kind),
    input,
    maxSteps,
    settings: settings ?? new Uint8Array(),
    fromCheckpointId: fromCheckpointId ?? "",
    deadlineMs: BigInt(deadlineMs ?? 0),
  });
}

function inlineFromWire(path: string, message: worker.InlineRun): InlineRun {
  const { kind, input, maxSteps, settings, fromCheckpointId } = message;
  const deadlineMs = toSafeInteger(`${path}.deadline_ms`, message.deadlineMs);
  return {
    kind: runKindFromWire(`${path}.kind`, kind),
    input,
    maxSteps,
    ...(settings.length > 0 ? { settings } : {}),
    ...(fromCheckpointId === "" ? {} : { fromCheckpointId }),
    ...(deadlineMs === 0 ? {} : { deadlineMs }),
  };
}

export function newRunToWire(path: string, newRun: NewRun): worker.NewRun {
  return create(worker.NewRunSchema, {
    runId: newRun.runId,
    threadId: newRun.threadId,
    graph: newRun.graph,
    input: newRun.input === undefined ? undefined : jsonToWire(`${path}.input`, newRun.input),
    resume: newRun.resume === undefined ? undefined : jsonToWire(`${path}.resume`, newRun.resume),
    context: contextToWire(newRun.context),
    maxSteps: newRun.maxSteps,
    events: kindsToWire(newRun.events),
  });
}

/** The worker generates any ID that is empty. `events` is the default if the message lists no kinds. */
export function newRunFromWire(path: string, message: worker.NewRun, events: readonly EventKind[]): NewRun {
  const { runId, threadId, graph, input, resume, maxSteps } = message;
  if (runId !== "") checkId(`${path}.run_id`, runId);
  if (threadId !== "") checkId(`${path}.thread_id`, threadId);
  if (graph === "") throw invalid(`${path}.graph`, "must be the name of a graph");
  if (input && resume) throw invalid(`${path}.resume`, "cannot be given together with an input");
  return {
    type: "new",
    runId,
    threadId,
    graph,
    ...(input ? { input: jsonFromWire(`${path}.input`, input) } : {}),
    ...(resume ? { resume: jsonFromWire(`${path}.resume`, resume) } : {}),
    context: contextFromWire(message.context),
    maxSteps,
    events: message.events.length > 0 ? kindsFromWire(`${path}.events`, message.events) : events,
  };
}
