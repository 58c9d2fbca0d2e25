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
  #level = 0;
  #taken = 0;
  #atMs: number | undefined;

  /**
   * Compensates for the delay between reservation and use with a smaller burst or, at a burst of one, a slower refill.
   */
  constructor(limit: RateLimit) {
    const eachMs = minuteMs / limit.perMinute;
    // Store round trips take time, so the bucket must hold at least half a second of capacity.
    const burst = Math.max(burstOf(limit), (minExpiryMs * 2) / eachMs);
    this.expiryMs = Math.min(Math.max((burst * eachMs) / 4, minExpiryMs), maxExpiryMs);
    const rest = burst - this.expiryMs / eachMs;
    this.capacity = Math.max(rest, 1);
    this.refillMs = eachMs * (1 + this.capacity - rest);
  }

  at(nowMs: number): number {
    if (this.#atMs === undefined) return this.capacity;
    return Math.min(this.capacity, this.#level + (nowMs - this.#atMs) / this.refillMs);
  }

  /**
   * Updates the estimate from a read. `stored` is undefined if the bucket was never used. A withdrawal that the read has
   * missed makes this process's next write conflict.
   */
  observe(stored: StoredBucket | undefined, nowMs: number): void {
    const { taken, level } = stored ?? { taken: 0, level: this.capacity };
    const known = this.#atMs !== undefined && taken >= this.#taken;
    const estimate = known ? this.at(nowMs) - (taken - this.#taken) : Number.NEGATIVE_INFINITY;
    this.#set(taken, Math.min(this.capacity, Math.max(estimate, level)), nowMs);
  }

  /** Returns the state to store in order to take `count` units at `nowMs`. */
  planWithdrawal(count: number, nowMs: number): StoredBucket {
    return { taken: this.#taken + count, level: this.at(nowMs) - count };
  }

  /** Updates the estimate after a successful write. The permits' expiry also counts from `plannedMs`. */
  recordWrite({ taken, level }: StoredBucket, plannedMs: number): void {
    this.#set(taken, level, plannedMs);
  }

  #set(taken: number, level: number, atMs: number): void {
    this.#taken = taken;
    this.#level = level;
    this.#atMs = atMs;
  }
}
