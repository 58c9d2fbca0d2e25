/** Detects a lease or heartbeat counter that has stopped changing, using only this process's monotonic clock (P4). */
import type { Clock } from "../../ports.ts";

interface Observation {
  value: string;
  sinceMs: number;
}

export class StallDetector {
  readonly #clock: Clock;
  readonly #limitMs: number;
  readonly #seen: Map<string, Observation> = new Map();
  #lastActiveMs: number;
  #pollStartMs: number;

  constructor(clock: Clock, limitMs: number) {
    this.#clock = clock;
    this.#limitMs = limitMs;
    this.#lastActiveMs = clock.monotonicMs();
    this.#pollStartMs = this.#lastActiveMs;
  }

  /** Call before each batch of reads. Their results are known to be current only as of this time. */
  beginPoll(): void {
    this.checkForPause();
    this.#pollStartMs = this.#lastActiveMs;
  }

  /**
   * Discards all observations if this process was paused. Call it periodically during reads that may take over half the
   * timeout, or they are mistaken for a pause.
   */
  checkForPause(): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lastActiveMs > this.#limitMs / 2) this.#seen.clear();
    this.#lastActiveMs = nowMs;
  }

  /**
   * Records an observation and returns true once the value has been unchanged for the whole timeout. Pass `readStartMs`
   * for a read made outside the current batch.
   */
  isStalled(key: string, value: string, readStartMs: number = this.#pollStartMs): boolean {
    // This may be the first call after a process pause.
    this.checkForPause();
    const seen = this.#seen.get(key);
    if (seen?.value !== value) {
      this.#seen.set(key, { value, sinceMs: this.#lastActiveMs });
      return false;
    }
    return readStartMs - seen.sinceMs >= this.#limitMs;
  }

  /** Restarts the timeout of a key that has been observed. */
  restart(key: string): void {
    const seen = this.#seen.get(key);
    if (seen) seen.sinceMs = this.#clock.monotonicMs();
  }

  /** Forgets all keys but these. */
  retain(keys: ReadonlySet<string>): void {
    for (const key of this.#seen.keys()) if (!keys.has(key)) this.#seen.delete(key);
  }
}
