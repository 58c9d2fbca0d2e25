/** A run's events as server-sent events of the native HTTP API. */

import { AgentmaticError } from "../../errors.ts";
import type { Timers } from "../../ports.ts";
import type { JoinFrame } from "../../run/api/runs-api.ts";
import { heartbeatIntervalMs } from "../../util/stream-keepalive.ts";
import { maskUnexpectedError } from "./error-response.ts";
import { MessageChunkCompactor } from "./message-chunk-compactor.ts";
import { serverSentEvents } from "./server-sent-events.ts";

/** The ID of the final event. A browser that sends it as `Last-Event-ID` gets a response that stops it reconnecting. */
export const finalEventId = "end";

/** How long a browser waits before it reconnects. */
const retryMs = 1_000;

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
  return serverSentEvents({
    items: frames,
    format: (frame) => formatFrame(frame, compactor),
    formatError(thrown) {
      if (!AgentmaticError.is(thrown)) onError?.(thrown);
      const error = maskUnexpectedError(thrown);
      // The browser reconnects and resumes automatically, so only permanent errors are reported.
      return error.retryable ? "" : formatFailure(error);
    },
    opening: `retry: ${retryMs}\n\n`,
    heartbeat: { text: ":\n\n", intervalMs: heartbeatIntervalMs },
    timers,
    onDisconnect,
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
