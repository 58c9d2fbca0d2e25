/** Passes the server's answer to a chat request on to the browser, and the errors in it to the backend's `onError`. */
import type { AgentmaticError } from "../../errors.ts";
import { fromRunErrorValue } from "../../run/errors/serialize-error-cause.ts";
import { errorEvent } from "./protocol.ts";
import { splitEvents } from "./split-events.ts";

export interface RelayOptions {
  /** Whether the browser resumes a stream that ends early. */
  readonly reconnects: boolean;
  readonly onError: ((error: unknown) => unknown) | undefined;
  lostConnectionError(cause?: unknown): AgentmaticError;
}

/** Others describe the hop from the server, such as its encoding, or were added by a proxy. */
const relayedHeaders = ["content-type", "cache-control", "x-accel-buffering", "x-vercel-ai-ui-message-stream"];
const errorChunkStart = 'data: {"type":"error"';
const doneEvent = "data: [DONE]\n\n";
const encoder = new TextEncoder();

export function relayChatResponse(response: Response, options: RelayOptions): Response {
  const headers = [...response.headers].filter(([name]) => relayedHeaders.includes(name));
  const isStream = response.headers.get("content-type")?.startsWith("text/event-stream");
  return new Response(isStream ? relayEvents(response, options) : response.body, { status: response.status, headers });
}

function relayEvents(response: Response, { reconnects, onError, lostConnectionError }: RelayOptions): ReadableStream {
  const events = splitEvents(response);
  /** What `onError` returned for the error that the next error chunk reports. */
  let errorText: unknown;
  let hasEnded = false;

  async function nextEvent(): Promise<string | undefined> {
    let cause: unknown;
    const event = await events.next().catch((thrown: unknown) => {
      cause = thrown;
    });
    if (!event) return hasEnded || reconnects ? undefined : reportLostConnection(cause);
    hasEnded ||= event === doneEvent;
    if (event.startsWith(errorEvent)) {
      errorText = onError?.(fromRunErrorValue(JSON.parse(event.slice(errorEvent.length))));
      return await nextEvent();
    }
    if (typeof errorText !== "string" || !event.startsWith(errorChunkStart)) return event;
    return formatError(errorText) + event.slice(event.indexOf("\n"));
  }

  /** Without an error, the page would show a truncated answer as complete. */
  function reportLostConnection(cause: unknown): string {
    hasEnded = true;
    const text = onError?.(lostConnectionError(cause));
    const shown =
      typeof text === "string" ? text : "The connection to the answer was lost; reload the chat (Unavailable).";
    return `${formatError(shown)}\n\n${doneEvent}`;
  }

  let isCancelled = false;
  return new ReadableStream({
    async pull(controller) {
      const event = await nextEvent().catch((thrown: unknown) => {
        events.cancel();
        throw thrown;
      });
      if (isCancelled) return;
      if (event === undefined) controller.close();
      else controller.enqueue(encoder.encode(event));
    },
    cancel() {
      hasEnded = isCancelled = true;
      events.cancel();
    },
  });
}

function formatError(errorText: string): string {
  return `data: ${JSON.stringify({ type: "error", errorText })}`;
}
