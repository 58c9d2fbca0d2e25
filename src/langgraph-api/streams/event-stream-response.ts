import { errorValue } from "../../errors.ts";
import { orTimeout } from "../../util/stream-keepalive.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { toPublicError, toRunError } from "../request/error-responses.ts";

export interface ServerSentEvent {
  readonly event: string;
  readonly data: unknown;
  readonly id?: string | undefined;
}

/** Each batch is sent in one write. */
export type EventBatches = AsyncGenerator<readonly ServerSentEvent[], void>;

/** The SDK reconnects after three missed heartbeats. */
const heartbeatIntervalMs = 5_000;
const heartbeat = ": heartbeat\n\n";
const encoder = new TextEncoder();

/** Streams events as fast as the client reads them. The signal passed to `open` aborts when the client disconnects. */
export function eventStreamResponse(
  { ports, onError }: ApiCall,
  request: Request,
  open: (signal: AbortSignal) => EventBatches,
  headers: Readonly<Record<string, string>> = {},
): Response {
  const disconnected = new AbortController();
  const batches = open(disconnected.signal);
  const disconnect = () => {
    disconnected.abort(request.signal.reason);
    batches.return().catch(() => undefined);
  };
  let pending: ReturnType<EventBatches["next"]> | undefined = batches.next();
  pending.catch(() => undefined);
  if (request.signal.aborted || request.method === "HEAD") disconnect();
  request.signal.addEventListener("abort", disconnect, { once: true });
  const body = new ReadableStream<Uint8Array>({
    // Some servers send the headers only with the first bytes. A comment would distort the SDK's heartbeat estimate.
    start: (controller) => controller.enqueue(encoder.encode("\n")),
    async pull(controller) {
      try {
        pending ??= batches.next();
        const result = await orTimeout(pending, ports.timers, heartbeatIntervalMs);
        if (result) pending = undefined;
        if (result?.done) controller.close();
        else controller.enqueue(encoder.encode(result ? result.value.map(formatEvent).join("") : heartbeat));
      } catch (thrown) {
        if (disconnected.signal.aborted) return controller.close();
        const error = toPublicError(thrown, onError);
        // The SDK always resumes a broken connection, but a closed one only if the run is still unfinished.
        if (error.retryable) return controller.error(error);
        controller.enqueue(encoder.encode(formatEvent({ event: "error", data: toRunError(errorValue(error)) })));
        controller.close();
      }
    },
    cancel: disconnect,
  });
  return new Response(body, {
    headers: {
      ...headers,
      "content-type": "text/event-stream",
      "cache-control": "no-store",
      "x-accel-buffering": "no",
    },
  });
}

function formatEvent({ event, data, id }: ServerSentEvent): string {
  return `event: ${event.replace(/[\r\n]/g, " ")}\ndata: ${JSON.stringify(data ?? null)}\n${id ? `id: ${id}\n` : ""}\n`;
}
