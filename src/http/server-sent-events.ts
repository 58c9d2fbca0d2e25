/** A run's events as server-sent events (https://html.spec.whatwg.org/multipage/server-sent-events.html). */
import { AgentmaticError } from "../errors.ts";
import type { Timers } from "../ports.ts";
import type { JoinFrame } from "../run/api/runs-api.ts";
import { heartbeatIntervalMs, orTimeout } from "../util/stream-keepalive.ts";
import { maskUnexpectedError } from "./error-response.ts";
import { MessageChunkCompactor } from "./message-chunk-compactor.ts";

/** The ID of the final event. A browser that sends it as `Last-Event-ID` gets a response that stops it reconnecting. */
export const finalEventId = "end";

/** How long a browser waits before it reconnects. */
const retryMs = 1_000;

const encoder = new TextEncoder();

interface EventStreamOptions {
  readonly compact?: boolean;
  /** Receives unexpected errors, which clients see only as "internal error". */
  readonly onError?: ((error: unknown) => void) | undefined;
}

/** Encodes frames as fast as the client reads them, and calls `onDisconnect` when the client disconnects. */
export function eventStream(
  frames: AsyncIterator<JoinFrame>,
  timers: Timers,
  onDisconnect: () => void,
  { compact = false, onError }: EventStreamOptions = {},
): ReadableStream {
  const compactor = compact ? new MessageChunkCompactor() : undefined;
  // Reading starts immediately so that a disconnect before the first event is noticed too.
  let next: Promise<IteratorResult<JoinFrame>> | undefined = frames.next();
  next.catch(() => undefined);
  let cancelled = false;
  return new ReadableStream<Uint8Array>({
    start: (controller) => controller.enqueue(encoder.encode(`retry: ${retryMs}\n\n`)),
    async pull(controller) {
      next ??= frames.next();
      try {
        const result = await orTimeout(next, timers, heartbeatIntervalMs);
        if (!result) {
          controller.enqueue(encoder.encode(":\n\n"));
          return;
        }
        next = undefined;
        if (result.done) controller.close();
        else controller.enqueue(encoder.encode(formatFrame(result.value, compactor)));
      } catch (thrown) {
        // Writing to a cancelled stream throws, which is not a server fault.
        if (cancelled) return;
        if (!AgentmaticError.is(thrown)) onError?.(thrown);
        const error = maskUnexpectedError(thrown);
        // The browser reconnects and resumes automatically, so only permanent errors are reported.
        if (!error.retryable) controller.enqueue(encoder.encode(formatFailure(error)));
        controller.close();
      }
    },
    cancel() {
      cancelled = true;
      onDisconnect();
      // Cancelling the run on disconnect fails if the store is unreachable. The service has already logged that.
      frames.return?.().catch(() => undefined);
    },
  });
}

function formatFrame(frame: JoinFrame, compactor: MessageChunkCompactor | undefined): string {
  const { type, ...data } = frame;
  if (frame.type === "end") return `id: ${finalEventId}\nevent: end\ndata: ${JSON.stringify(data)}\n\n`;
  // An event without an ID leaves the browser's `Last-Event-ID` unchanged.
  const id = frame.id === "" ? "" : `id: ${frame.id}\n`;
  return `${id}event: ${frame.kind}\ndata: ${JSON.stringify(compactor?.abbreviate(frame) ?? data)}\n\n`;
}

function formatFailure({ code, message, details }: AgentmaticError): string {
  return `id: ${finalEventId}\nevent: failure\ndata: ${JSON.stringify({ code, message, details })}\n\n`;
}
