/**
 * Counts accepted runs that are not on a worker, in total and per queue key, and estimates retry-after hints from the
 * completion rate.
 */

/** The time constant with which past completions decay. */
const decayMs = 10_000;
/** The retry hint before any run has completed. */
const defaultRetryAfterMs = 1_000;
const maxRetryAfterMs = 60_000;

class BacklogCounter {
  waiting = 0;
  #completions = 0;
  #lastCompletionMs = 0;
  #firstCompletionMs: number | undefined;
  #lastRetryAtMs = 0;

  recordCompletion(nowMs: number): void {
    this.#completions = this.#decayedCompletions(nowMs) + 1;
    this.#lastCompletionMs = nowMs;
    this.#firstCompletionMs ??= nowMs;
  }

  #decayedCompletions(nowMs: number): number {
    return this.#completions * Math.exp((this.#lastCompletionMs - nowMs) / decayMs);
  }

  /** The mean time between completions. The observed window counts as at least one second. */
  #meanIntervalMs(nowMs: number): number {
    if (this.#firstCompletionMs === undefined) return defaultRetryAfterMs;
    const spanMs = decayMs * (1 - Math.exp((this.#firstCompletionMs - nowMs) / decayMs));
    return Math.max(spanMs, defaultRetryAfterMs) / this.#decayedCompletions(nowMs);
  }

  /** Gives each rejected caller a later retry time than the last, so that they do not compete for one freed slot. */
  nextRetryAfterMs(nowMs: number): number {
    this.#lastRetryAtMs = Math.min(
      Math.max(this.#lastRetryAtMs, nowMs) + this.#meanIntervalMs(nowMs),
      nowMs + maxRetryAfterMs,
    );
    return Math.round(this.#lastRetryAtMs - nowMs);
  }
}

export class BacklogStats {
  readonly #total: BacklogCounter = new BacklogCounter();
  readonly #byKey: Map<string, BacklogCounter> = new Map();

  get waiting(): number {
    return this.#total.waiting;
  }

  waitingFor(key: string): number {
    return this.#byKey.get(key)?.waiting ?? 0;
  }

  enter(key: string): void {
    this.#total.waiting++;
    let counter = this.#byKey.get(key);
    if (!counter) {
      counter = new BacklogCounter();
      this.#byKey.set(key, counter);
    }
    counter.waiting++;
  }

  leave(key: string): void {
    this.#total.waiting--;
    const counter = this.#byKey.get(key);
    if (counter && --counter.waiting === 0) this.#byKey.delete(key);
  }

  recordCompletion(key: string, nowMs: number): void {
    this.#total.recordCompletion(nowMs);
    this.#byKey.get(key)?.recordCompletion(nowMs);
  }

  /** Estimates the milliseconds until the queue has room, in total or within the limit of `key`. */
  retryAfterMs(nowMs: number, key?: string): number {
    return (key === undefined ? this.#total : (this.#byKey.get(key) ?? this.#total)).nextRetryAfterMs(nowMs);
  }
}
