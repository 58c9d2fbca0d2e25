/** Says when something that should grow has stood still for a time, by this process's own monotonic clock (P4). */
import type { Clock } from "../ports.ts";

interface Seen {
  value: string;
  sinceMs: number;
}

export class StillWatch {
  readonly #clock: Clock;
  readonly #limitMs: number;
  readonly #seen: Map<string, Seen> = new Map();
  #aliveMs: number;
  #askedMs: number;

  constructor(clock: Clock, limitMs: number) {
    this.#clock = clock;
    this.#limitMs = limitMs;
    this.#aliveMs = clock.monotonicMs();
    this.#askedMs = this.#aliveMs;
  }

  /** Call once before each round of looks: what they find may have changed since. */
  round(): void {
    this.alive();
    this.#askedMs = this.#aliveMs;
  }

  /**
   * After a pause of this process everything starts afresh. Where a round may take longer than half the limit, as with a slow
   * store, call this meanwhile: it would be taken for a pause.
   */
  alive(): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#aliveMs > this.#limitMs / 2) this.#seen.clear();
    this.#aliveMs = nowMs;
  }

  /**
   * True once `value` under `key` has been the same for the whole limit. `askedMs`: when the look was begun, where it is not
   * one of the round's; a slow answer may come rounds later.
   */
  still(key: string, value: string, askedMs: number = this.#askedMs): boolean {
    // An answer may be the first thing that is heard after a pause.
    this.alive();
    const seen = this.#seen.get(key);
    if (seen?.value !== value) {
      this.#seen.set(key, { value, sinceMs: this.#aliveMs });
      return false;
    }
    return askedMs - seen.sinceMs >= this.#limitMs;
  }

  /** Forgets all keys but these. */
  keep(keys: ReadonlySet<string>): void {
    for (const key of this.#seen.keys()) if (!keys.has(key)) this.#seen.delete(key);
  }
}
