/** Passes the server's answer to a chat request on to the browser, and the errors in it to the backend's `onError`. */
import type { AgentmaticError } from "../../errors.ts";
import { fromRunErrorValue } from "../../run/errors/serialize-error-cause.ts";
import { readServerEvents, type ServerEvent } from "../../util/read-server-events.ts";
import { errorEvent } from "./protocol.ts";

export interface RelayOptions {
  /** Whether the browser resumes a stream that ends early. */
  readonly reconnects: boolean;
  readonly onError: ((error: unknown) => unknown) | undefined;
  lostConnectionError(cause?: unknown): AgentmaticError;
}

/** Others describe the hop from the server, such as its encoding, or were added by a proxy. */
const relayedHeaders = ["content-type", "cache-control", "x-accel-buffering", "x-vercel-ai-ui-message-stream"];
const errorChunkStart = '{"type":"error"';
const doneData = "[DONE]";
const encoder = new TextEncoder();

export function relayChatResponse(response: Response, options: RelayOptions): Response {
  const headers = [...response.headers].filter(([name]) => relayedHeaders.includes(name));
  const isStream = response.headers.get("content-type")?.startsWith("text/event-stream");
  return new Response(isStream ? relayEvents(response, options) : response.body, { status: response.status, headers });
}

function relayEvents(response: Response, { reconnects, onError, lostConnectionError }: RelayOptions): ReadableStream {
  const events = readServerEvents(response.body);
  /** What `onError` returned for the error that the next error chunk reports. */
  let errorText: unknown;
  let hasEnded = false;

  async function nextEvent(): Promise<string | undefined> {
    let cause: unknown;
    const next = await events.next().catch((thrown: unknown) => {
      cause = thrown;
    });
    if (!next || next.done) return hasEnded || reconnects ? undefined : reportLostConnection(cause);
    const { event, data, id } = next.value;
    hasEnded ||= data === doneData;
    if (event === errorEvent) {
      errorText = onError?.(fromRunErrorValue(JSON.parse(data!)));
      return await nextEvent();
    }
    const isReplaced = typeof errorText === "string" && data?.startsWith(errorChunkStart);
    return formatEvent(isReplaced ? { id, data: formatError(errorText as string) } : next.value);
  }

  /** Without an error, the page would show a truncated answer as complete. */
  function reportLostConnection(cause: unknown): string {
    hasEnded = true;
    const text = onError?.(lostConnectionError(cause));
    const shown =
      typeof text === "string" ? text : "The connection to the answer was lost; reload the chat (Unavailable).";
    return formatEvent({ data: formatError(shown) }) + formatEvent({ data: doneData });
  }

  let isCancelled = false;
  return new ReadableStream({
    async pull(controller) {
      const event = await nextEvent().catch((thrown: unknown) => {
        void events.return();
        throw thrown;
      });
      if (isCancelled) return;
      if (event === undefined) controller.close();
      else controller.enqueue(encoder.encode(event));
    },
    cancel() {
      hasEnded = isCancelled = true;
      void events.return();
    },
  });
}

function formatError(errorText: string): string {
  return JSON.stringify({ type: "error", errorText });
}

/** The data is one line of JSON. */
function formatEvent({ data, id }: ServerEvent): string {
  return data === undefined ? ":\n\n" : `data: ${data}\n${id === undefined ? "" : `id: ${id}\n`}\n`;
}
