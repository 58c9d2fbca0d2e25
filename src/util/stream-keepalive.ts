/** Keeps quiet streams open behind proxies. nginx and AWS ALB end a call after 60 s without data; HTTP/2 PINGs do not count. */
import type { Timers } from "../ports.ts";

export const heartbeatIntervalMs = 15_000;

/** Every streamed response has these. Compression middleware would hold it back without `no-transform`, and nginx without the other. */
export const unbufferedHeaders: Readonly<Record<string, string>> = {
  "cache-control": "no-store, no-transform",
  "x-accel-buffering": "no",
};

/** Padding fixes a response's status before its outcome is known, so the caller or its proxy has to ask for it. */
export function wantsHeartbeats(headers: Headers): boolean {
  return headers.get("agentmatic-heartbeats") === "true";
}

/** Settles like `pending`, or resolves with undefined after `timeoutMs`. */
export function orTimeout<T>(pending: Promise<T>, timers: Timers, timeoutMs: number): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const cancel = timers.after(timeoutMs, () => resolve(undefined));
    void pending.then(resolve, reject).then(cancel);
  });
}

/**
 * Yields the values of `source`, and `heartbeat` whenever it has been silent for the interval. Not a generator, because
 * returning from one waits for the pending read.
 */
export function withHeartbeats<T, Heartbeat>(
  source: AsyncIterable<T>,
  heartbeat: Heartbeat,
  timers: Timers,
  intervalMs: number = heartbeatIntervalMs,
): AsyncIterableIterator<T | Heartbeat> {
  const iterator = source[Symbol.asyncIterator]();
  let pending: Promise<IteratorResult<T>> | undefined;
  return {
    [Symbol.asyncIterator]() {
      return this;
    },
    async next() {
      pending ??= iterator.next();
      const result = await orTimeout(pending, timers, intervalMs);
      if (!result) return { done: false, value: heartbeat };
      pending = undefined;
      return result;
    },
    async return() {
      const closing = iterator.return?.();
      if (pending) closing?.catch(() => undefined);
      else await closing;
      return { done: true, value: undefined };
    },
  };
}
