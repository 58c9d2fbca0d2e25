/** Checks call times against a token-bucket rate limit. */

/** Returns the largest number of calls by which any interval exceeded the limit. */
export function rateLimitExcess(timesMs: readonly number[], perMinute: number, burst: number): number {
  let worst = Number.NEGATIVE_INFINITY;
  // Call k at time t is allowed if k - (k0 + burst) <= (t - t0) * rate for every earlier call k0 at time t0.
  let lowest = Number.POSITIVE_INFINITY;
  timesMs.forEach((atMs, index) => {
    const ahead = index - (atMs * perMinute) / 60_000;
    lowest = Math.min(lowest, ahead);
    worst = Math.max(worst, ahead - lowest + 1 - burst);
  });
  return worst;
}
