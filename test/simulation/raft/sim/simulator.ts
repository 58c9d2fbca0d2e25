import { EventHeap, type TimedEvent } from "../../../support/simulation/event-heap.ts";

interface Event extends TimedEvent {
  readonly run: () => void;
}

/** A safety or liveness property does not hold. */
export class InvariantViolation extends Error {}

/** The virtual clock and seeded randomness that fully determine a simulation. */
export class Sim {
  nowMs = 0;
  readonly random: () => number;
  /** Recorded only when a failing seed is replayed. */
  readonly trace: string[] | undefined;
  readonly #events: EventHeap<Event> = new EventHeap();
  #order = 0;

  constructor(random: () => number, tracing: boolean) {
    this.random = random;
    this.trace = tracing ? [] : undefined;
  }

  between(low: number, high: number): number {
    return low + this.random() * (high - low);
  }

  /** Returns an integer in [0, below). */
  randomInt(below: number): number {
    return Math.floor(this.random() * below);
  }

  chance(probability: number): boolean {
    return probability > 0 && this.random() < probability;
  }

  pick<T>(list: readonly T[]): T {
    return list[this.randomInt(list.length)] as T;
  }

  /** Returns a unique, increasing logical timestamp. */
  timestamp(): number {
    return this.#order++;
  }

  note(text: string): void {
    this.trace?.push(`${this.nowMs.toFixed(1).padStart(8)} ${text}`);
  }

  after(delayMs: number, run: () => void): void {
    this.#events.push({ atMs: this.nowMs + delayMs, order: this.#order++, run });
  }

  /** Advances time by at most `forMs`, polling `done` every `everyMs`. Returns false if `done` never holds. */
  run(forMs: number, done?: () => boolean, everyMs = 50): boolean {
    const endMs = this.nowMs + forMs;
    let nextPollMs = this.nowMs;
    for (;;) {
      if (done && this.nowMs >= nextPollMs) {
        if (done()) return true;
        nextPollMs = this.nowMs + everyMs;
      }
      const next = this.#events.pop();
      if (!next || next.atMs > endMs) {
        if (next) this.#events.push(next);
        this.nowMs = endMs;
        return done?.() ?? true;
      }
      this.nowMs = next.atMs;
      next.run();
    }
  }
}
