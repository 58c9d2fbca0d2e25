/**
 * Merges the deltas of a model's response before the SDK sees them. Each part passes a dozen web streams on its way to the page, so
 * a busy worker sends fewer and longer ones. The first delta of each text, reasoning or tool input is never held.
 */
import type { LanguageModelV4StreamPart } from "@ai-sdk/provider";
import type { Ports } from "../../../../ports.ts";
import type { Fields } from "../fields.ts";

type Part = LanguageModelV4StreamPart;
type Delta = Extract<Part, { delta: string }>;

export interface DeltaWindowOptions {
  readonly ports: Pick<Ports, "clock" | "timers">;
  /** How long a delta may be held at the moment. */
  windowMs(): number;
}

const maxHeldChars = 16 * 1024;

export class DeltaWindow {
  readonly #options: DeltaWindowOptions;
  readonly #send: (part: Part) => void;
  /** The last part that was sent or held, if it is a delta with text. */
  #previous: Delta | undefined;
  #heldText = "";
  #cancelTimer: (() => void) | undefined;

  constructor(options: DeltaWindowOptions, send: (part: Part) => void) {
    this.#options = options;
    this.#send = send;
  }

  add(part: Part): void {
    const windowMs = this.#options.windowMs();
    if (windowMs > 0 && continuesDelta(this.#previous, part)) this.#hold(part.delta, windowMs);
    else {
      this.flush();
      this.#previous = "delta" in part && part.delta !== "" ? part : undefined;
      this.#send(part);
    }
  }

  /** Sends what is held. Call it when the response has ended or failed. */
  flush(): void {
    const delta = this.#heldText;
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#heldText = "";
    if (delta !== "") this.#send({ ...this.#previous!, delta });
  }

  /** A shared timer would call readers in another run's async context. Each has its own, and they end on one grid to share a wake-up. */
  #hold(text: string, windowMs: number): void {
    const { clock, timers } = this.#options.ports;
    this.#heldText += text;
    if (this.#heldText.length >= maxHeldChars) this.flush();
    else this.#cancelTimer ??= timers.after(windowMs - (clock.monotonicMs() % windowMs), () => this.flush());
  }
}

/** Returns whether `next` is a delta that can be appended to `last`. */
export function continuesDelta(last: Part | undefined, next: Part): next is Delta {
  return "delta" in next && last?.type === next.type && last.id === next.id && !addsMetadata(last, next);
}

/** OpenAI repeats the same metadata with every reasoning delta. Other metadata, such as a signature, needs its own part. */
export function addsMetadata(last: Fields, next: Fields): boolean {
  const added = next.providerMetadata;
  return Boolean(added) && JSON.stringify(added) !== JSON.stringify(last.providerMetadata);
}
