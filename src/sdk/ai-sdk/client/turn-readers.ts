/** Continues the body of a turn's response on a new connection, without repeating what the page has. */
import { readServerEvents } from "../../../util/read-server-events.ts";
import {
  continuedEventId,
  doneEvent,
  formatChunk,
  lostAnswerText,
  type UIChunk,
} from "../ui-stream/ui-stream-protocol.ts";
import { type AnswerReader, closedEarlyError, PermanentFailure, silenceMs } from "./reconnection.ts";
import { TurnFilter } from "./turn-filter.ts";

interface ChunkReaderOptions {
  /** Whether the page understands `reset-step`. */
  readonly canErase: boolean;
  /** Whether the page has asked to resume, and so needs the message that the turn continues. */
  readonly isResumed: boolean;
}

/** The position in a UI stream is the number of finished steps, since those are stored and never change. */
export function createChunkReader({ canErase, isResumed }: ChunkReaderOptions): AnswerReader {
  const filter = new TurnFilter();
  let steps = 0;
  let needsWholeMessage = isResumed;
  return {
    position: () => (needsWholeMessage ? "" : String(steps)),
    async *read(body, onProgress) {
      filter.reconnected();
      // No position lies within the continued message, so the page gets all of it or none.
      let continued: string | undefined;
      for await (const { data, id } of readServerEvents(body, silenceMs)) {
        if (data === "[DONE]") return yield doneEvent;
        const chunk = data === undefined ? undefined : (JSON.parse(data) as UIChunk);
        if (chunk?.type === "error" && chunk.errorText === lostAnswerText) break;
        if (!chunk) onProgress();
        else if (id === continuedEventId || continued !== undefined) {
          continued = (continued ?? "") + formatChunk(chunk);
          if (id !== continuedEventId || chunk.type !== "finish-step") continue;
          yield continued;
          [continued, needsWholeMessage] = [undefined, false];
        } else {
          const chunks = filter.filter(chunk);
          if (!canErase && chunks[0]?.type === "reset-step") throw new PermanentFailure(lostAnswerText);
          needsWholeMessage = false;
          if (chunk.type === "finish-step") steps++;
          if (chunks.some(({ type }) => type.endsWith("-delta") || type === "finish-step")) onProgress();
          if (chunks.length > 0) yield chunks.map((each) => formatChunk(each)).join("");
        }
      }
      throw closedEarlyError();
    },
  };
}

/** Any other body is sent again from its start, and can continue only if it begins with what the page has. */
export function createByteReader(): AnswerReader {
  const shown: Uint8Array<ArrayBuffer>[] = [];
  return {
    position: () => "0",
    async *read(body, onProgress) {
      let expected = new Uint8Array(await new Blob(shown).arrayBuffer());
      const reader = body.getReader();
      for (let next = await reader.read(); !next.done; next = await reader.read()) {
        const bytes = next.value as Uint8Array<ArrayBuffer>;
        if (expected.subarray(0, bytes.length).some((byte, index) => byte !== bytes[index])) break;
        const added = bytes.subarray(expected.length);
        expected = expected.subarray(bytes.length);
        if (added.length === 0) continue;
        shown.push(added.slice());
        onProgress();
        yield added;
      }
      await reader.cancel();
      if (expected.length > 0) throw new PermanentFailure(lostAnswerText);
    },
  };
}
