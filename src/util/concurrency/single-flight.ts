/** Deduplicates concurrent work by key. */

/** The outcome that waiting callers see. "left" means that the caller doing the work was aborted. */
type FlightOutcome<T> = { readonly value: T } | "failed" | "left";

/** The work in progress, by key. Its size is limited by the number of concurrent callers. */
export type Flights<T> = Map<string, Promise<FlightOutcome<T>>>;

/**
 * Runs `work`, or shares the result of a call with the same key that is already in progress.
 *
 * Aborting rejects only the aborted caller. If that caller was doing the work, a waiting caller takes over. Errors are
 * not shared, because they may be specific to one run: after a failure, each waiting caller runs its own `work`.
 */
export async function singleFlight<T>(
  flights: Flights<T>,
  key: string,
  work: () => Promise<T>,
  signal?: AbortSignal,
): Promise<T> {
  for (let other = flights.get(key); other; other = flights.get(key)) {
    const outcome = await unlessAborted(other, signal);
    if (outcome === "failed") return await unlessAborted(work(), signal);
    if (outcome !== "left") return outcome.value;
  }
  signal?.throwIfAborted();
  const result = unlessAborted(work(), signal);
  const flight: Promise<FlightOutcome<T>> = result
    .then(
      (value) => ({ value }),
      () => (signal?.aborted ? "left" : "failed"),
    )
    .finally(() => flights.delete(key));
  flights.set(key, flight);
  return await result;
}

/** Races a promise against an abort signal. After an abort, the promise's outcome is ignored. */
function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return promise;
  return new Promise<T>((resolve, reject) => {
    if (signal.aborted) reject(signal.reason);
    const onAbort = () => reject(signal.reason);
    signal.addEventListener("abort", onAbort, { once: true });
    promise.then(resolve, reject).finally(() => signal.removeEventListener("abort", onAbort));
  });
}
