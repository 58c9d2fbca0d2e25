/**
 * Continues a segment that a reader has begun, when its data arrives again from the start, as after the loss of a worker. It applies
 * the rules by which `turnFetch` continues on a new connection.
 */
import { AgentmaticError } from "../../../../errors.ts";
import { TurnFilter } from "../../client/turn-filter.ts";
import { formatChunk } from "../../ui-stream/ui-stream-protocol.ts";
import { isUIStream, parseChunk, type ResponseHead, type Segment, splitEvents } from "./turn-protocol.ts";

type Data = Segment["data"];

/** Its methods throw `Unavailable` if the reader has something that cannot be taken back. */
export interface RepeatFilter {
  /** @param sent Is what the reader has got of the segment that starts again. */
  restart(sent: readonly Data[]): void;
  /** Returns what the reader lacks of the next data. It must get the rest of the response. */
  filter(data: Data, endsSegment: boolean): Data;
}

/** The events that a stream has only once. */
const singleEvent = /^data: (\[DONE\]|\{"type":"(start|finish)"[,}])/;

export function createRepeatFilter(head: ResponseHead): RepeatFilter {
  return isUIStream(head) ? createEventFilter(!head.isFixed) : createByteFilter();
}

function createEventFilter(canErase: boolean): RepeatFilter {
  const chunkFilter = new TurnFilter();
  let singles: Set<string> | undefined;
  const filterEvent = (event: string) => {
    if (singles!.has(event)) return "";
    const chunk = parseChunk(event);
    const chunks = chunk && chunkFilter.filter(chunk);
    if (!canErase && chunks?.[0]?.type === "reset-step") throw lostResponseError();
    return chunks?.map((each) => formatChunk(each)).join("") ?? event;
  };
  return {
    restart(sent) {
      const events = splitEvents(sent.join(""));
      const chunks = events.flatMap((event) => parseChunk(event) ?? []);
      // A segment has several steps only if a replay may not repeat them, and a reader can erase only its last step.
      if (chunks.some(({ type }) => type === "finish-step")) throw lostResponseError();
      // After the first restart, the filter has seen these chunks already.
      if (!singles) for (const chunk of chunks) chunkFilter.filter(chunk);
      chunkFilter.reconnected();
      singles = new Set(events.filter((event) => singleEvent.test(event)));
    },
    filter: (data) => splitEvents(String(data)).map(filterEvent).join(""),
  };
}

function createByteFilter(): RepeatFilter {
  let expected = new Uint8Array();
  return {
    restart(sent) {
      expected = new Uint8Array(sent.reduce((sum, { length }) => sum + length, 0));
      let offset = 0;
      for (const bytes of sent as Uint8Array[]) {
        expected.set(bytes, offset);
        offset += bytes.length;
      }
    },
    filter(data, endsSegment) {
      const bytes = data as Uint8Array;
      const added = bytes.subarray(expected.length);
      const differs = expected.subarray(0, bytes.length).some((byte, index) => byte !== bytes[index]);
      expected = expected.subarray(bytes.length);
      if (differs || (endsSegment && expected.length > 0)) throw lostResponseError();
      return added;
    },
  };
}

function lostResponseError(): AgentmaticError {
  const text = "Part of the turn's response was lost. The turn continues; call resume() to read it from its start.";
  return new AgentmaticError("Unavailable", text, { details: { reason: "response-lost" } });
}
