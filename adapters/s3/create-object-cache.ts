import { LRUCache } from "lru-cache";
import { trackContent } from "../../src/util/content-caches.ts";

export type ObjectCache<Value extends object> = LRUCache<string, Value>;

/** Creates a cache that an erasure empties. Give each entry its `size` in bytes, which must be at least 1. */
export function createObjectCache<Value extends object>(maxBytes: number): ObjectCache<Value> {
  const cache: ObjectCache<Value> = new LRUCache({ maxSize: maxBytes, onInsert: () => trackContent(cache) });
  return cache;
}
