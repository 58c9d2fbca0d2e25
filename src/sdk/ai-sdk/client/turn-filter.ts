import type { UIChunk } from "../ui-stream/ui-stream-protocol.ts";
import { ReplayFilter } from "./replay-filter.ts";

/** Includes the parts that a turn's body writes itself, within a step or before it. */
const contentTypes = /^(text-|reasoning-|tool-input-|data-|source-|custom$|file$|reset-step$)/;

/** Extends `ReplayFilter` to the parts between two steps. A page cannot erase those, so they are counted instead of compared. */
export class TurnFilter {
  readonly #stepFilter: ReplayFilter = new ReplayFilter(contentTypes);
  /** How many chunks, or characters of deltas, of each type the page has, and how many this connection has sent. */
  readonly #shown: Map<string, number> = new Map();
  readonly #received: Map<string, number> = new Map();
  /** The IDs of the data parts that the page has, by type and count. */
  readonly #shownIds: Map<string, unknown> = new Map();
  /** Maps the IDs that a repeated callback has generated to those that the page has, so that updates reach their parts. */
  readonly #originalIds: Map<unknown, unknown> = new Map();
  #isInStep = false;

  reconnected(): void {
    this.#stepFilter.reconnected();
    this.#received.clear();
    this.#isInStep = false;
  }

  /** Returns the chunks to pass on. */
  filter(chunk: UIChunk): UIChunk[] {
    const { type } = chunk;
    if (type === "start-step" || type === "finish-step") this.#isInStep = type === "start-step";
    if (type === "finish-step") this.#finishStep();
    const isCounted =
      (!this.#isInStep || this.#countUnrepeated(type) > 0) && !chunk.transient && contentTypes.test(type);
    return isCounted ? this.#filterByCount(chunk) : this.#stepFilter.filter(chunk);
  }

  /** A replay may write a part, such as a title, later than the first execution did. */
  #countUnrepeated(type: string): number {
    return type.startsWith("data-") ? (this.#shown.get(type) ?? 0) - (this.#received.get(type) ?? 0) : 0;
  }

  #finishStep(): void {
    const unrepeated = [...this.#shown.keys()].map((type) => [type, this.#countUnrepeated(type)] as const);
    for (const counts of [this.#shown, this.#received, this.#shownIds]) counts.clear();
    for (const [type, count] of unrepeated) if (count > 0) this.#shown.set(type, count);
  }

  #filterByCount(chunk: UIChunk): UIChunk[] {
    const { type, delta } = chunk;
    const received = (this.#received.get(type) ?? 0) + (typeof delta === "string" ? delta.length : 1);
    const added = received - (this.#shown.get(type) ?? 0);
    this.#received.set(type, received);
    const position = type.startsWith("data-") && chunk.id !== undefined ? `${type} ${received}` : undefined;
    if (added <= 0) {
      if (position && this.#shownIds.has(position)) this.#originalIds.set(chunk.id, this.#shownIds.get(position));
      return [];
    }
    // A replay may also write it earlier. The page adds it to its open step, so a reset of that step must send it again.
    if (this.#stepFilter.awaitsOpenStep) return this.#stepFilter.filter(chunk);
    this.#shown.set(type, received);
    if (typeof delta === "string") return [{ ...chunk, delta: delta.slice(-added) }];
    if (!position) return [chunk];
    const id = this.#originalIds.get(chunk.id) ?? chunk.id;
    this.#shownIds.set(position, id);
    return [{ ...chunk, id }];
  }
}
