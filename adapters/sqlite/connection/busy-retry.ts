/** Waits for another process's lock without blocking the event loop. */
import { AgentmaticError } from "../../../src/errors.ts";
import { type Clock, type Random, sleep, type Timers } from "../../../src/ports.ts";
import { withJitter } from "../../../src/util/backoff.ts";
import { isBusy } from "./errors.ts";

/**
 * SQLite does not signal when a lock is released, and writers hold it for about 1 ms. With four busy processes, polling
 * every 2 ms gives a p99 wait of 20 ms, against 65 ms with a 16 ms cap. Polling slows only after a long wait.
 */
const fastPollMs = 2;
const maxFastPolls = 200;
const slowPollMs = 20;

export interface RetryPorts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
}

/** Returns the delay after the given number of consecutive busy errors. */
export function busyDelayMs(busyCount: number, random: Random): number {
  const ceiling = busyCount < maxFastPolls ? fastPollMs : slowPollMs;
  return withJitter(ceiling, random);
}

/** Retries `body` while the database is busy. Throws `Unavailable` after `timeoutMs`. */
export async function retryWhileBusy<T>(
  ports: RetryPorts,
  path: string,
  timeoutMs: number,
  body: () => T,
): Promise<Awaited<T>> {
  const deadline = ports.clock.monotonicMs() + timeoutMs;
  for (let busyCount = 1; ; busyCount++) {
    try {
      return await body();
    } catch (error) {
      if (!isBusy(error)) throw error;
      if (ports.clock.monotonicMs() >= deadline) throw lockTimeoutError(path, timeoutMs, error);
      await sleep(ports.timers, busyDelayMs(busyCount, ports.random));
    }
  }
}

export function lockTimeoutError(path: string, timeoutMs: number, cause?: unknown): AgentmaticError {
  const message = `SQLite ${path}: another process has held the write lock for ${timeoutMs} ms. Check for a stuck process or raise busyTimeoutMs.`;
  return new AgentmaticError("Unavailable", message, { cause, retryAfterMs: 1000 });
}
