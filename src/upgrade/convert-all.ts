import type { Saver } from "../storage/checkpoint/saver.ts";

/** Enough to hide a store's latency. */
const defaultConcurrency = 32;

/** Postgres combines the calls of many threads into one statement. */
export function concurrencyOf({ kind }: Saver): number {
  return kind === "postgres" ? 500 : defaultConcurrency;
}

/** Converts several items at a time. After an error, it starts no more, and waits for the others so that no write outlives the lease. */
export async function convertAll<T>(
  items: Iterable<T>,
  convert: (item: T) => Promise<unknown>,
  concurrency: number = defaultConcurrency,
): Promise<void> {
  const pending = [...items].reverse();
  const errors: unknown[] = [];
  const work = async () => {
    while (pending.length > 0 && errors.length === 0)
      await convert(pending.pop()!).catch((thrown) => errors.push(thrown));
  };
  await Promise.all(Array.from({ length: concurrency }, work));
  if (errors.length > 0) throw errors[0];
}
