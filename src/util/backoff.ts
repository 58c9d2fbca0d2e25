import type { Random } from "../ports.ts";

/** The lowest and highest multiple of a delay that jitter may produce. */
export type JitterRange = readonly [min: number, max: number];

export interface BackoffPolicy {
  /** The delay before the first retry. */
  readonly initialMs: number;
  /** The longest delay, before jitter. */
  readonly maxMs: number;
  /** Multiplies the delay with each further retry. Default: 2. */
  readonly factor?: number;
  /** Default: between half and all of the delay. */
  readonly jitter?: JitterRange;
}

/** Returns the exponential delay, with jitter, after `retries` earlier retries (0 before the first). */
export function backoffDelayMs(policy: BackoffPolicy, retries: number, random: Random): number {
  return withJitter(exponentialDelayMs(policy, retries), random, policy.jitter);
}

/** Like `backoffDelayMs`, without jitter. */
export function exponentialDelayMs({ initialMs, maxMs, factor = 2 }: BackoffPolicy, retries: number): number {
  // The power eventually overflows, and 0 * Infinity is NaN.
  return initialMs === 0 ? 0 : Math.min(maxMs, initialMs * factor ** retries);
}

/** Randomizes a delay, so that clients that failed together do not retry together. */
export function withJitter(delayMs: number, random: Random, [min, max]: JitterRange = [0.5, 1]): number {
  return delayMs * (min + random.next() * (max - min));
}
