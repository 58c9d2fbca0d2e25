/** Settles like `work`, but rejects as soon as the signal aborts, even if `work` ignores the signal. */
export function raceAbort<T>(signal: AbortSignal, work: Promise<T>): Promise<T> {
  if (signal.aborted) {
    work.catch(() => undefined);
    return Promise.reject(signal.reason);
  }
  return new Promise<T>((resolve, reject) => {
    const onAbort = () => reject(signal.reason);
    signal.addEventListener("abort", onAbort, { once: true });
    work.then(resolve, reject).finally(() => signal.removeEventListener("abort", onAbort));
  });
}

/** Returns a function like `() => raceAbort(signal, source.next())`, whose calls share one listener. They must not overlap. */
export function readUntilAborted<T>(source: AsyncIterator<T>, signal: AbortSignal): () => Promise<IteratorResult<T>> {
  let rejectRead: ((reason: unknown) => void) | undefined;
  signal.addEventListener("abort", () => rejectRead?.(signal.reason), { once: true });
  return () =>
    new Promise((resolve, reject) => {
      rejectRead = reject;
      if (signal.aborted) reject(signal.reason);
      source.next().then(resolve, reject);
    });
}
