export interface UntilOptions {
  /** Defaults to 30,000. */
  timeoutMs?: number;
  /** The polling interval. Defaults to 10. */
  everyMs?: number;
  /** Describes the condition in the timeout error. Pass a function to include output that arrives during the wait. */
  what: string | (() => string);
}

type Falsy = false | 0 | "" | null | undefined;

/** Polls `condition` and returns its first truthy result. Rejects if the condition throws or the timeout expires. */
export async function until<T>(condition: () => T | Promise<T>, options: UntilOptions): Promise<Exclude<T, Falsy>> {
  const { timeoutMs = 30_000, everyMs = 10, what } = options;
  const deadline = performance.now() + timeoutMs;
  for (;;) {
    const value = await condition();
    if (value) return value as Exclude<T, Falsy>;
    if (performance.now() >= deadline) {
      const description = typeof what === "string" ? what : what();
      throw new Error(`Timed out after ${timeoutMs} ms waiting for ${description}. Last value: ${String(value)}`);
    }
    await new Promise((resolve) => setTimeout(resolve, everyMs));
  }
}

/** Returns the value once it has not changed for 100 event-loop iterations. Only suits work that needs no I/O. */
export async function waitUntilStable(getValue: () => number): Promise<number> {
  let last = getValue();
  for (let turns = 0; turns < 100; turns++) {
    // The engine yields through zero-delay timers, which any number of setImmediate() calls could overtake.
    await new Promise((resolve) => setTimeout(resolve));
    if (getValue() !== last) turns = 0;
    last = getValue();
  }
  return last;
}
