/** Builds the `Response` that a page gets from the frames of a turn. */
import { AgentmaticError } from "../../../../errors.ts";
import { systemPorts } from "../../../../ports.ts";
import { withHeartbeats } from "../../../../util/stream-keepalive.ts";
import { doneEvent, formatChunk, lostAnswerText, turnHeader } from "../../ui-stream/ui-stream-protocol.ts";
import type { StreamAdapter } from "./resumed-stream.ts";
import { isUIStream, type ResponseHead, type Segment, type TurnFrame } from "./turn-protocol.ts";

type Frames = AsyncIterator<TurnFrame>;

const nullBodyStatuses = [204, 205, 304];
/** `turnFetch` reconnects after three of these. */
const heartbeatMs = 5_000;
const encoder = new TextEncoder();

export function withTurnHeader(head: ResponseHead, runId: string, threadId: string): ResponseHead {
  const ids = [runId, threadId].map((id) => id.replace(/[^!-$&-~]+/g, encodeURIComponent));
  const value = [...ids, ...(head.isFixed ? ["fixed"] : [])].join(" ");
  // A body may return the response of another turn.
  return { ...head, headers: [...head.headers.filter(([name]) => name !== turnHeader), [turnHeader, value]] };
}

/** @param resumed Is set unless this is the turn's first response. */
export function toResponse(
  head: ResponseHead,
  frames: Frames,
  resumed: StreamAdapter | undefined,
  left: AbortController,
): Response {
  const leave = () => {
    left.abort();
    frames.return?.().catch(() => undefined);
  };
  if (nullBodyStatuses.includes(head.status)) {
    leave();
    return new Response(null, head);
  }
  const items = readBody(head, frames, resumed);
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { done, value } = await items.next();
      if (left.signal.aborted) return;
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: leave,
  });
  return new Response(body, head);
}

/** Heartbeats are comments, which every client of a UI stream ignores. Other bodies have no room for them. */
function readBody(head: ResponseHead, frames: Frames, resumed: StreamAdapter | undefined): AsyncIterator<Uint8Array> {
  if (!isUIStream(head)) return readBytes(frames);
  return withHeartbeats(readUIStream(frames, resumed), encoder.encode(":\n\n"), systemPorts.timers, heartbeatMs);
}

async function* readBytes(frames: Frames): AsyncGenerator<Uint8Array, void> {
  for (let next = await frames.next(); !next.done; next = await frames.next()) {
    const data = (next.value as Segment).data as Uint8Array;
    if (data.length > 0) yield data;
  }
}

async function* readUIStream(frames: Frames, resumed: StreamAdapter | undefined): AsyncGenerator<Uint8Array, void> {
  let [hasMessageId, isDone, ending] = [false, false, ""];
  try {
    for (let next = await frames.next(); !next.done; next = await frames.next()) {
      const segment = next.value as Segment;
      const text = resumed?.add(segment) ?? (segment.data as string);
      hasMessageId ||= text.includes('"messageId":');
      isDone ||= text.endsWith(doneEvent);
      if (text) yield encoder.encode(text);
    }
  } catch (thrown) {
    if (!isDone) ending = describeEnding(AgentmaticError.from(thrown), hasMessageId) + doneEvent;
  }
  const rest = (resumed?.flush() ?? "") + ending;
  if (rest) yield encoder.encode(rest);
}

/** An error's message may reveal internals, so a page gets only its code. */
function describeEnding(error: AgentmaticError, hasMessageId: boolean): string {
  if (error.code === "Cancelled") return formatChunk({ type: "abort" });
  if (error.code !== "Unavailable")
    return formatChunk({ type: "error", errorText: `The answer failed (${error.code}).` });
  // `useChat` replaces a message without an ID only after a network error. After an error chunk, it would show it twice.
  if (!hasMessageId) throw new TypeError(`network error: ${lostAnswerText}`, { cause: error });
  return formatChunk({ type: "error", errorText: lostAnswerText });
}
