/** Serves a `WorkerEndpoint` as `WorkerService`. */
import type { ConnectRouter, HandlerContext, ServiceImpl } from "@connectrpc/connect";
import { AgentmaticError } from "../../../errors.ts";
import { systemPorts } from "../../../ports.ts";
import type { EventKind } from "../../../run/events/run-event.ts";
import type { Json } from "../../../run/request/json-types.ts";
import { traceOf } from "../../../run/request/trace-context.ts";
import type { Dispatch, ExecuteFrame, NewRun, RunEnd, WorkerEndpoint } from "../../../run/worker-protocol-types.ts";
import { withHeartbeats } from "../../../util/stream-keepalive.ts";
import { endToWire, workerToWire } from "../conversion/common-proto-messages.ts";
import { abortError, fromConnectError } from "../conversion/errors.ts";
import { encodeResponseJson } from "../conversion/state-in-responses.ts";
import { type LinkRequest, WorkerService } from "../gen/agentmatic/v1/worker_pb.ts";
import { createErrorMapper, mapStreamErrors } from "../handler-errors.ts";
import { checkRequest } from "../limits/request-field-limits.ts";
import { batchFrames, type EventLoopYield } from "../streams/batch-frames.ts";
import { flatMapAsync } from "../streams/flat-map-async.ts";
import { openStream } from "../streams/open-streams-early.ts";
import { EventBatchCodec } from "./event-batch-codec.ts";
import {
  decodeLinkRequests,
  encodeLinkResponses,
  estimateFrameBytes,
  executeFrameToWire,
  runFromWire,
} from "./proto-conversion.ts";

export interface WorkerRoutesOptions {
  /** Converts a run's encoded final state to its output, for clients without the state codec. */
  toJson(bytes: Uint8Array): Json;
  /** Receives unexpected errors, which clients see only as "internal error". */
  onError?(error: unknown): void;
  /** Frames that are ready before this resolves are batched into one message. */
  readonly turn?: EventLoopYield;
}

/** By default, `ExecuteStream` sends a new run's events of every kind except `tasks`. */
const streamedKinds: readonly EventKind[] = ["values", "updates", "messages", "custom", "checkpoints", "retract"];

const heartbeat: ExecuteFrame = { type: "events", events: [] };

/** The routes, for connect-node's adapter, a fetch handler or a router transport. */
export function workerRoutes(endpoint: WorkerEndpoint, options: WorkerRoutesOptions): (router: ConnectRouter) => void {
  const mapError = createErrorMapper(options.onError);
  const service: ServiceImpl<typeof WorkerService> = {
    async describe(_request, context) {
      try {
        const { worker, draining } = await endpoint.describe(context.signal);
        return { worker: workerToWire(worker), draining };
      } catch (thrown) {
        throw mapError(thrown);
      }
    },

    link: (requests, { method, signal }) =>
      mapStreamErrors(async function* () {
        const codec = new EventBatchCodec();
        const read = (message: LinkRequest) => {
          checkRequest(method.input, message);
          return decodeLinkRequests(message);
        };
        const inbound = flatMapAsync(requests, read, (thrown) => fromConnectError(thrown, signal));
        const outbound = batchFrames(endpoint.link(inbound, signal), estimateFrameBytes, options.turn);
        for await (const frames of outbound) yield* encodeLinkResponses(frames, codec);
      }, mapError),

    async execute(request, context) {
      try {
        checkRequest(context.method.input, request);
        const run = withTrace(runFromWire(request.run, []), context);
        const end = await waitForEnd(endpoint.execute(run, context.signal), context.signal);
        if (!end.values) return { end: endToWire(end) };
        const [output, outputJson] = encodeResponseJson("output", options.toJson(end.values));
        return {
          end: endToWire(isJsonRequest(context) ? { ...end, values: new Uint8Array() } : end),
          output,
          outputJson,
        };
      } catch (thrown) {
        throw mapError(thrown);
      }
    },

    executeStream: (request, context) =>
      mapStreamErrors(async function* () {
        checkRequest(context.method.input, request);
        const run = withTrace(runFromWire(request.run, streamedKinds), context);
        openStream(context);
        const frames = withHeartbeats(endpoint.execute(run, context.signal), heartbeat, systemPorts.timers);
        for await (const frame of frames) yield executeFrameToWire(frame);
      }, mapError),
  };
  return (router) => {
    router.service(WorkerService, service);
  };
}

async function waitForEnd(frames: AsyncIterable<ExecuteFrame>, signal: AbortSignal): Promise<RunEnd> {
  for await (const frame of frames) if (frame.type === "end") return frame;
  if (signal.aborted) throw abortError(signal.reason);
  throw new AgentmaticError("Internal", "The worker closed the stream without sending the run's result.");
}

/**
 * JSON clients read `output`, so they are not also sent the encoded state. Converting a few megabytes of it to base64
 * blocks Node's event loop for seconds.
 */
function isJsonRequest({ requestHeader }: HandlerContext): boolean {
  return /[/+]json\b/.test(requestHeader.get("content-type") ?? "");
}

/** Third-party clients send the trace context in W3C headers rather than in the run's context. */
function withTrace(run: NewRun | Dispatch, context: HandlerContext): NewRun | Dispatch {
  const trace = run.context.trace ?? traceOf(context.requestHeader);
  return trace ? { ...run, context: { ...run.context, trace } } : run;
}
