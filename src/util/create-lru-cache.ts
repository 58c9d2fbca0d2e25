import { LRUCache } from "lru-cache";

export type LruCache<Value extends {}> = LRUCache<string, Value>;

/**
 * Creates a cache that evicts its least recently used entries once their sizes add up to more than `maxSize`. Each entry counts
 * as 1 unless `sizeOf` is given.
 *
 * The library's `max` option is avoided because it allocates all slots up front, and rewrites them whenever the cache becomes
 * empty. Its `ttl` option is avoided because it reads the system's clock instead of `Ports`.
 */
export function createLruCache<Value extends {}>(
  maxSize: number,
  sizeOf: (value: Value, key: string) => number = () => 1,
): LruCache<Value> {
  // The library throws for a size of 0.
  return new LRUCache({ maxSize, sizeCalculation: (value, key) => Math.max(1, sizeOf(value, key)) });
}
