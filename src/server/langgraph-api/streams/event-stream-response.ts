import { errorValue } from "../../../errors.ts";
import { eventStreamHeaders, serverSentEvents } from "../../http/server-sent-events.ts";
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
const heartbeat = { text: ": heartbeat\n\n", intervalMs: 5_000 };

/** Streams events as fast as the client reads them. The signal passed to `open` aborts when the client disconnects. */
export function eventStreamResponse(
  { ports, onError }: ApiCall,
  request: Request,
  open: (signal: AbortSignal) => EventBatches,
  headers: Readonly<Record<string, string>> = {},
): Response {
  const disconnected = new AbortController();
  const body = serverSentEvents({
    items: open(disconnected.signal),
    format: (batch) => batch.map(formatEvent).join(""),
    formatError(thrown) {
      const error = toPublicError(thrown, onError);
      // The SDK always resumes a broken connection, but a closed one only if the run is still unfinished.
      if (error.retryable) throw error;
      return formatEvent({ event: "error", data: toRunError(errorValue(error)) });
    },
    // A comment would distort the SDK's heartbeat estimate.
    opening: "\n",
    heartbeat,
    timers: ports.timers,
    signal: request.method === "HEAD" ? AbortSignal.abort() : request.signal,
    onDisconnect: () => disconnected.abort(request.signal.reason),
  });
  return new Response(body, { headers: { ...headers, ...eventStreamHeaders } });
}

function formatEvent({ event, data, id }: ServerSentEvent): string {
  return `event: ${event.replace(/[\r\n]/g, " ")}\ndata: ${JSON.stringify(data ?? null)}\n${id ? `id: ${id}\n` : ""}\n`;
}
