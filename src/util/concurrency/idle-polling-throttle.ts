import type { Clock } from "../../ports.ts";

const idleIntervalMs = 30_000;
/** While health probes or metric scrapes ask for the value, it is refreshed after this fraction of the idle time. */
const watchedAgeRatio = 0.25;

/** Slows down a periodic store read while nothing depends on it, because hosted stores charge for each request. */
export class IdlePollingThrottle {
  readonly #clock: Clock;
  readonly #isNeeded: () => boolean;
  #lastReadMs = Number.NEGATIVE_INFINITY;
  #idleSinceMs: number;
  #isWatched = false;

  constructor(clock: Clock, isNeeded: () => boolean) {
    this.#clock = clock;
    this.#isNeeded = isNeeded;
    this.#idleSinceMs = clock.monotonicMs();
  }

  /** Records a probe or scrape. It brings the next read forward, but only in the first two idle minutes. */
  wake(): void {
    this.#isWatched = true;
  }

  /** Call at each period. Returns true if the read is needed, or if the last one was 30 seconds ago. */
  shouldRead(): boolean {
    const nowMs = this.#clock.monotonicMs();
    const watchedIntervalMs = Math.min(idleIntervalMs, (nowMs - this.#idleSinceMs) * watchedAgeRatio);
    if (this.#isNeeded()) this.#idleSinceMs = nowMs;
    else if (nowMs - this.#lastReadMs < (this.#isWatched ? watchedIntervalMs : idleIntervalMs)) return false;
    this.#lastReadMs = nowMs;
    this.#isWatched = false;
    return true;
  }
}
