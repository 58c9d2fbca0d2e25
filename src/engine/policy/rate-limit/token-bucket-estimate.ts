/**
 * One process's conservative estimate of a shared token bucket.
 *
 * Clocks are never compared between processes. The store holds the cumulative amount taken, and each process measures
 * refill with its own clock. It assumes that other processes made their withdrawals just now. The estimate therefore
 * never exceeds the true level, and clock skew or a restart can only make the limit stricter.
 */
import { burstOf, type RateLimit } from "../../../run/token-bucket.ts";

export interface StoredBucket {
  /** The cumulative amount taken, which never decreases. */
  readonly taken: number;
  /** The level at the last write. A newly started process uses it as a lower bound. */
  readonly level: number;
  /** What could be taken at once after the last write, if that is more than `level`. */
  readonly ready?: number;
}

const minuteMs = 60_000;
/** Reserved capacity expires, because using it late would add to the bursts of other processes. */
const minExpiryMs = 250;
const maxExpiryMs = 1_000;

export class TokenBucketEstimate {
  readonly expiryMs: number;
  /** The bucket's size. One unit is added every `refillMs`. */
  readonly capacity: number;
  readonly refillMs: number;
  /** What a bucket that has been idle admits at once. */
  readonly #peak: number;
  #level = 0;
  #ready = 0;
  #taken = 0;
  #atMs: number | undefined;

  /**
   * Compensates for the delay between reservation and use with a smaller burst or, at a burst of one, a slower refill.
   *
   * @param keepsBurst Set for calls that cannot wait. An idle bucket then admits its whole burst, which no delay can make larger. The
   * refill still starts from the smaller level, so no period has more than the burst and the rate allow.
   */
  constructor(limit: RateLimit, keepsBurst = false) {
    const eachMs = minuteMs / limit.perMinute;
    // Store round trips take time, so the bucket must hold at least half a second of capacity.
    const burst = Math.max(burstOf(limit), (minExpiryMs * 2) / eachMs);
    this.expiryMs = Math.min(Math.max((burst * eachMs) / 4, minExpiryMs), maxExpiryMs);
    const rest = burst - this.expiryMs / eachMs;
    this.capacity = Math.max(rest, 1);
    this.refillMs = eachMs * (1 + this.capacity - rest);
    this.#peak = keepsBurst ? burst : this.capacity;
  }

  at(nowMs: number): number {
    return Math.max(this.#ready, this.#refilled(nowMs));
  }

  #refilled(nowMs: number): number {
    if (this.#atMs === undefined) return this.#peak;
    return Math.min(this.#peak, this.#level + (nowMs - this.#atMs) / this.refillMs);
  }

  /**
   * Updates the estimate from a read. `stored` is undefined if the bucket was never used. A withdrawal that the read has
   * missed makes this process's next write conflict.
   */
  observe(stored: StoredBucket | undefined, nowMs: number): void {
    const { taken, level, ready = level }: StoredBucket = stored ?? { taken: 0, level: this.#peak };
    const known = this.#atMs !== undefined && taken >= this.#taken;
    const estimate = this.planWithdrawal(known ? taken - this.#taken : Number.POSITIVE_INFINITY, nowMs);
    const best = {
      level: Math.min(this.capacity, Math.max(estimate.level, level)),
      ready: Math.min(this.#peak, Math.max(estimate.ready ?? estimate.level, ready)),
    };
    this.recordWrite({ taken, ...best }, nowMs);
  }

  /** Returns the state to store in order to take `count` units at `nowMs`. */
  planWithdrawal(count: number, nowMs: number): StoredBucket {
    const [level, ready] = [Math.min(this.capacity, this.#refilled(nowMs)) - count, this.at(nowMs) - count];
    return { taken: this.#taken + count, level, ...(ready > level && { ready }) };
  }

  /** Updates the estimate after a successful write. The permits' expiry also counts from `plannedMs`. */
  recordWrite({ taken, level, ready = level }: StoredBucket, plannedMs: number): void {
    this.#taken = taken;
    this.#level = level;
    this.#ready = ready;
    this.#atMs = plannedMs;
  }
}
