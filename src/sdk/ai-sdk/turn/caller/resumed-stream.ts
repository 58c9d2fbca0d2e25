/** Adapts a turn's UI stream to what a page already has. */
import { continuedEventId, formatChunk } from "../../ui-stream/ui-stream-protocol.ts";
import { openingEvent, type Segment } from "./turn-protocol.ts";

export interface StreamAdapter {
  /** Returns the text to send. */
  add(segment: Segment): string;
  /** Returns what is left to send at the end of the stream. */
  flush(): string;
}

const startEvent = /^data: (\{"type":"start"[,}].*)$/m;
const finishStepEvent = /^data: \{"type":"finish-step".*\n\n/m;
const endingEvents = /^data: (\{"type":"(error|abort)".*|\[DONE\])\n\n/gm;

/**
 * Prepares a UI stream for a page that resumes. Such a page empties its message at the first `start` chunk, so that chunk must precede
 * everything else, and the message that the turn continues must follow it.
 */
export class ResumedStream implements StreamAdapter {
  /** Undefined once the stream has started. */
  #withheld: string | undefined = "";
  #continued = "";

  add({ data, continued = "" }: Segment): string {
    const text = data as string;
    if (this.#withheld === undefined) return text;
    this.#withheld += text;
    this.#continued += continued;
    if (!openingEvent.test(text)) return "";
    const messageId = readStart(text)?.messageId ?? readStart(this.#continued)?.messageId;
    const start = { type: "start", messageId };
    if (this.#continued === "")
      return (startEvent.exec(this.#withheld)?.index === 0 ? "" : formatChunk(start)) + this.flush();
    const end = formatChunk({ type: "finish-step" }, continuedEventId);
    return formatChunk(start, continuedEventId) + this.#continued + end + this.flush();
  }

  flush(): string {
    const text = this.#withheld ?? "";
    [this.#withheld, this.#continued] = [undefined, ""];
    return text;
  }
}

/** Leaves out the steps that a page has received on an earlier connection. */
export class ContinuedStream implements StreamAdapter {
  #stepsToSkip: number;

  constructor(steps: number) {
    this.#stepsToSkip = steps;
  }

  add({ data }: Segment): string {
    let text = data as string;
    for (; this.#stepsToSkip > 0; this.#stepsToSkip--) {
      const end = finishStepEvent.exec(text);
      if (!end) return text.match(endingEvents)?.join("") ?? "";
      text = text.slice(end.index + end[0].length);
    }
    return text;
  }

  flush(): string {
    return "";
  }
}

function readStart(events: string): { readonly messageId?: string } | undefined {
  const start = startEvent.exec(events)?.[1];
  return start === undefined ? undefined : JSON.parse(start);
}
