/** Enough to hide the store's latency, and to fill its batches of writes. */
const concurrency = 64;

/** Converts several items at a time. After an error, it starts no more, and waits for the others so that no write outlives the lease. */
export async function convertAll<T>(items: Iterable<T>, convert: (item: T) => Promise<unknown>): Promise<void> {
  const pending = [...items].reverse();
  const errors: unknown[] = [];
  const work = async () => {
    while (pending.length > 0 && errors.length === 0)
      await convert(pending.pop()!).catch((thrown) => errors.push(thrown));
  };
  await Promise.all(Array.from({ length: concurrency }, work));
  if (errors.length > 0) throw errors[0];
}
