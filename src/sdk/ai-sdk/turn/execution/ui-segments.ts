/** Reads, compacts and compares the segments of a UI stream. */
import { addsMetadata } from "../../durable/recording/delta-window.ts";
import { formatChunk, type UIChunk } from "../../ui-stream/ui-stream-protocol.ts";
import { parseChunk, type Segment } from "../caller/turn-protocol.ts";

/** Merges deltas, and leaves out the chunks that add nothing to the finished message. */
export function compactEvents(events: readonly (UIChunk | string)[]): string {
  const kept: (UIChunk | string)[] = [];
  for (const event of events) {
    const last = kept.at(-1);
    if (typeof event === "string") kept.push(event);
    else if (!event.transient && !event.preliminary) {
      const merged = typeof last === "object" && mergeDeltas(last, event);
      if (merged) kept[kept.length - 1] = merged;
      else kept.push(event);
    }
  }
  return kept.map((event) => (typeof event === "string" ? event : formatChunk(event))).join("");
}

/**
 * Recognizes the chunks of a replay that the stored segments already have. Steps are repeated in order. A part that the body writes,
 * such as a title, may fall into another step each time, so those are counted instead.
 */
export class RepeatedChunks {
  #stepsToSkip: number;
  readonly #storedCounts: Map<string, number> = new Map();

  constructor(segments: readonly Segment[]) {
    this.#stepsToSkip = segments.length;
    for (const event of segments.flatMap(({ data }) => String(data).split("\n\n"))) {
      const key = keyOfWrittenPart(parseChunk(event));
      if (key) this.#storedCounts.set(key, (this.#storedCounts.get(key) ?? 0) + 1);
    }
  }

  /** Must get each chunk once, in order. */
  has(chunk: UIChunk): boolean {
    const key = keyOfWrittenPart(chunk);
    if (key) {
      const count = this.#storedCounts.get(key) ?? 0;
      if (count > 0) this.#storedCounts.set(key, count - 1);
      return count > 0;
    }
    if (chunk.type === "error" || chunk.type === "abort") this.#stepsToSkip = 0;
    if (this.#stepsToSkip === 0) return false;
    if (chunk.type === "finish-step") this.#stepsToSkip--;
    return true;
  }
}

/** A tool's input deltas stay, because a page that has seen them would otherwise reset the step and run its browser tools again. */
function mergeDeltas(last: UIChunk, next: UIChunk): UIChunk | undefined {
  const [field, id] = next.type === "tool-input-delta" ? ["inputTextDelta", "toolCallId"] : ["delta", "id"];
  const continues = field in next && next.type === last.type && next[id] === last[id] && !addsMetadata(last, next);
  return continues ? { ...last, [field]: `${last[field]}${next[field]}` } : undefined;
}

/** IDs and content are no part of the key, because the body may generate new ones in a replay. */
function keyOfWrittenPart(chunk: UIChunk | undefined): string | undefined {
  return chunk && !chunk.transient && /^(data-|source-|file$)/.test(chunk.type) ? chunk.type : undefined;
}
