/**
 * A resumed chat stream starts again at the unfinished step. This filter drops what the page already shows of that step, or
 * resets the step if the replay differs, as it does after a hand-off.
 */
import type { UIChunk } from "../ui-stream/ui-stream-protocol.ts";

/** The chunks that build a step. Tool results belong to earlier steps, and may be applied twice. */
const defaultStepChunkTypes = /^(text-|reasoning-|tool-input-|file$|reset-step$)/;
const endTypes: readonly string[] = ["finish-step", "finish", "error"];
const maxRememberedData = 10_000;

export class ReplayFilter {
  #hasOpenStep = false;
  /** The open step as the page shows it, and as this connection has sent it. */
  #shown = "";
  #received = "";
  #dropped: UIChunk[] = [];
  /** How often each transient data part has reached the page, and how often this connection has sent it. */
  readonly #dataCounts: Map<string, { shown: number; received: number }> = new Map();
  #skipsStepStart = false;
  readonly #stepChunkTypes: RegExp;

  constructor(stepChunkTypes: RegExp = defaultStepChunkTypes) {
    this.#stepChunkTypes = stepChunkTypes;
  }

  /** Whether the page has an open step that this connection has not started yet. */
  get awaitsOpenStep(): boolean {
    return this.#skipsStepStart;
  }

  reconnected(): void {
    this.#skipsStepStart = this.#hasOpenStep;
    this.#received = "";
    this.#dropped = [];
    for (const count of this.#dataCounts.values()) count.received = 0;
  }

  /** Returns the chunks to pass on. */
  filter(chunk: UIChunk): UIChunk[] {
    if (chunk.transient) return this.#isRepeatedData(chunk) ? [] : [chunk];
    if (this.#stepChunkTypes.test(chunk.type)) return this.#filterStepChunk(chunk);
    if (chunk.type === "start-step" && this.#skipsStepStart) {
      this.#skipsStepStart = false;
      return [];
    }
    if (chunk.type !== "start-step" && !endTypes.includes(chunk.type)) {
      // A reset of the step would erase this result too.
      if (this.#isBehind && chunk.type.startsWith("tool-")) this.#dropped.push(chunk);
      return [chunk];
    }
    const repair = this.#isBehind ? this.#replaceStep() : [];
    this.#hasOpenStep = chunk.type === "start-step";
    this.#shown = "";
    this.#received = "";
    return [...repair, chunk];
  }

  get #isBehind(): boolean {
    return this.#received.length < this.#shown.length;
  }

  #filterStepChunk(chunk: UIChunk): UIChunk[] {
    // Replicas split text differently, so deltas are compared by their content.
    const field = "delta" in chunk ? "delta" : "inputTextDelta" in chunk && "inputTextDelta";
    const content = field ? String(chunk[field]) : `\0${JSON.stringify(chunk)}`;
    const offset = this.#received.length;
    const overlap = this.#isBehind ? this.#shown.slice(offset, offset + content.length) : "";
    this.#received += content;
    if (overlap === "") {
      this.#shown += content;
      this.#dropped = [];
      return [chunk];
    }
    this.#dropped.push(chunk);
    if (overlap === content) return [];
    if (!field || !content.startsWith(overlap)) return this.#replaceStep();
    this.#shown = this.#received;
    return [{ ...chunk, [field]: content.slice(overlap.length) }];
  }

  #replaceStep(): UIChunk[] {
    this.#shown = this.#received;
    return [{ type: "reset-step" }, ...this.#dropped.splice(0)];
  }

  #isRepeatedData(chunk: UIChunk): boolean {
    const key = JSON.stringify(chunk);
    const count = this.#dataCounts.get(key) ?? { shown: 0, received: 0 };
    if (this.#dataCounts.size < maxRememberedData) this.#dataCounts.set(key, count);
    if (++count.received <= count.shown) return true;
    count.shown++;
    return false;
  }
}
