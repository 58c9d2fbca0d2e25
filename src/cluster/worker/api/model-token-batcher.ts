/**
 * Holds the tokens of all runs on one connection for a moment, so that they share a network message. Sending a message
 * costs far more than producing a token. The first token of a message is never held, and each run's events keep their
 * order.
 */
import type { Timers } from "../../../ports.ts";
import { concatTokens } from "../../../run/events/packed-model-tokens.ts";
import type { RunEvent } from "../../../run/events/run-event.ts";

export interface ModelTokenBatcherOptions {
  readonly timers: Timers;
  /** The longest window. With 0, nothing is held. */
  readonly maxMs: number;
  /** The number of runs on the worker, which determines the window. */
  activeRuns(): number;
  send(event: RunEvent): void;
}

interface HeldEvents {
  readonly events: RunEvent[];
  bytes: number;
}

/** With fewer active runs than this, the worker has time to spare and sends every token at once. */
const minRuns = 4;
const windowMsPerRun = 5;
/** A run that produces this much within one window is sent early. */
const maxHeldBytes = 16 * 1024;
const maxHeldEvents = 64;

export function chooseTokenWindowMs(activeRuns: number, maxMs: number): number {
  return activeRuns < minRuns ? 0 : Math.min(maxMs, activeRuns * windowMsPerRun);
}

export class ModelTokenBatcher {
  readonly #options: ModelTokenBatcherOptions;
  /** The runs that have streamed during this window or the previous one. */
  readonly #streaming: Map<string, HeldEvents> = new Map();
  /** The templates of messages whose first token has been sent. */
  readonly #started: WeakSet<Uint8Array> = new WeakSet();
  #cancelTimer: (() => void) | undefined;

  constructor(options: ModelTokenBatcherOptions) {
    this.#options = options;
  }

  add(event: RunEvent): void {
    // Hosted LangGraph.js graphs stream their tokens as custom events.
    const mayWait = (event.kind === "messages" || event.kind === "custom") && !event.isPaced && this.#windowMs > 0;
    const isFirstToken = event.tokens !== undefined && !this.#started.has(event.data);
    if (isFirstToken) this.#started.add(event.data);
    const held = this.#streaming.get(event.runId);
    if (held && mayWait && !isFirstToken) {
      this.#hold(held, event);
      return;
    }
    this.flush(event.runId);
    this.#options.send(event);
    if (!mayWait) return;
    this.#streaming.set(event.runId, { events: [], bytes: 0 });
    this.#startWindow();
  }

  /** Sends what is held for one run. */
  flush(runId: string): void {
    const held = this.#streaming.get(runId);
    if (held && this.#streaming.delete(runId)) this.#send(held);
  }

  close(): void {
    this.#cancelTimer?.();
    this.#streaming.clear();
  }

  get #windowMs(): number {
    return chooseTokenWindowMs(this.#options.activeRuns(), this.#options.maxMs);
  }

  #hold(held: HeldEvents, event: RunEvent): void {
    const { events } = held;
    const last = events.at(-1);
    const combined = last && concatTokens(last, event);
    if (combined) events[events.length - 1] = combined;
    else events.push(event);
    held.bytes += event.tokens?.text.length ?? event.data.length;
    if (held.bytes >= maxHeldBytes || events.length >= maxHeldEvents) this.#send(held);
  }

  #send(held: HeldEvents): void {
    held.bytes = 0;
    for (const event of held.events.splice(0)) this.#options.send(event);
  }

  #startWindow(): void {
    this.#cancelTimer ??= this.#options.timers.after(this.#windowMs, () => this.#endWindow());
  }

  #endWindow(): void {
    this.#cancelTimer = undefined;
    for (const [runId, held] of this.#streaming) {
      if (held.events.length === 0) this.#streaming.delete(runId);
      else this.#send(held);
    }
    if (this.#streaming.size > 0) this.#startWindow();
  }
}
