/** Opens a response whose events come from another that does not exist yet, and sends heartbeats until it does. */

import { systemPorts } from "../../../ports.ts";
import { serverSentEvents } from "../../../server/http/server-sent-events.ts";
import { heartbeat, uiStreamHeaders } from "./assistant-answer-stream.ts";
import { doneEvent, formatChunk } from "./ui-stream-protocol.ts";

/** If `later` rejects, the page gets the text that `describeError` returns. */
export function deferResponse(later: Promise<Response>, describeError: (thrown: unknown) => string): Response {
  const reader = later.then(({ body }) => body!.pipeThrough(new TextDecoderStream()).getReader());
  const body = serverSentEvents<string>({
    items: { next: async () => (await (await reader).read()) as IteratorResult<string> },
    format: (text) => text,
    formatError: (thrown) => formatChunk({ type: "error", errorText: describeError(thrown) }) + doneEvent,
    opening: heartbeat.text,
    heartbeat,
    timers: systemPorts.timers,
    onDisconnect: () => void reader.then((opened) => opened.cancel()).catch(() => undefined),
  });
  return new Response(body, { headers: uiStreamHeaders });
}
