/** Knows which caches of this process hold copies of stored data, so that an erasure can empty them all. */
import type { Timers } from "../ports.ts";

export interface ContentCache {
  clear(): void;
}

const filled: Set<WeakRef<ContentCache>> = new Set();
let known: WeakSet<ContentCache> = new WeakSet();
let fills = 0;
/** Older edge runtimes have no weak references, but their isolates are short-lived. */
const collected: FinalizationRegistry<WeakRef<ContentCache>> | undefined =
  globalThis.FinalizationRegistry && new FinalizationRegistry((reference) => filled.delete(reference));

/** Call this whenever a cache gains an entry. It does not keep the cache alive. */
export function trackContent(cache: ContentCache): void {
  fills++;
  if (!collected || known.has(cache)) return;
  const reference = new WeakRef(cache);
  known.add(cache);
  filled.add(reference);
  collected.register(cache, reference, reference);
}

/** Returns 0 if all caches are empty, and otherwise a number that grows with each new entry. */
export function countContentFills(): number {
  return fills;
}

const maxUnwatchedMs = 60_000;
const expiring: WeakSet<Timers> = new WeakSet();

/** Clears the content caches within a minute. A process without an `ErasureWatcher` relies on this to drop erased data. */
export function expireContentCaches(timers: Timers): void {
  if (fills === 0 || expiring.has(timers)) return;
  expiring.add(timers);
  const expire = () => {
    expiring.delete(timers);
    clearContentCaches();
  };
  timers.after(maxUnwatchedMs, expire, { keepAlive: false });
}

export function clearContentCaches(): void {
  for (const reference of filled) {
    reference.deref()?.clear();
    collected?.unregister(reference);
  }
  filled.clear();
  known = new WeakSet();
  fills = 0;
}
