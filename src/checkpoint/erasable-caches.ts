/**
 * Empties node caches after an erasure. An entry may have served several people, so a graph's entries all go.
 *
 * The erasing process clears the caches that it has used. Other processes see a new version of one document in the store,
 * and clear theirs before the next use.
 */
import type { Ids } from "../ports.ts";
import { cachedIdentity } from "../run/store/cached-identity.ts";
import { writeDocument } from "../run/store/collections.ts";
import { storeOf, zoneStores } from "../run/store/document-index.ts";
import { readDocumentVersion, retryOnConflict } from "../run/store/document-scans-and-updates.ts";
import type { Saver } from "./saver.ts";

/** One graph's entries in a cache. Keep one instance for as long as the graph lives. */
export interface ErasableCache {
  /** Deletes the entries. A shared cache may skip that if another process already did so for this erasure. */
  clear(erasureId: string): Promise<void>;
}

const lastErasureKey = "cache/erasure";
/** The caches that this process has used, by store ID. */
const usedCaches: Map<string, Set<WeakRef<ErasableCache>>> = new Map();
/** The last erasure that each cache was cleared for, by store ID. */
const clearedFor: WeakMap<ErasableCache, Map<string, string | undefined>> = new WeakMap();
/** Older edge runtimes have no weak references. Their caches are cleared before the next use instead. */
const collected: FinalizationRegistry<() => void> | undefined =
  globalThis.FinalizationRegistry && new FinalizationRegistry((forget) => forget());

/** Call this before a run attempt first uses the cache. If it rejects, the attempt must bypass the cache. */
export async function clearIfErased(saver: Saver, threadId: string, cache: ErasableCache): Promise<void> {
  const store = storeOf(saver, threadId);
  const { id: storeId } = await cachedIdentity(store);
  const cleared = clearedFor.get(cache) ?? new Map<string, string | undefined>();
  if (!cleared.has(storeId)) {
    clearedFor.set(cache, cleared.set(storeId, undefined));
    collected?.register(cache, remember(storeId, new WeakRef(cache)));
  }
  const erasureId = await readDocumentVersion(store, lastErasureKey);
  if (erasureId === undefined || erasureId === cleared.get(storeId)) return;
  await cache.clear(erasureId);
  cleared.set(storeId, erasureId);
}

/** Clears this process's caches now, and those of other processes before their next use. */
export async function eraseCaches(saver: Saver, ids: Ids): Promise<void> {
  const marker = { key: lastErasureKey, version: ids.next(), value: new TextEncoder().encode('{"format":1}') } as const;
  for (const store of zoneStores(saver)) {
    await retryOnConflict(async () =>
      writeDocument(store, { ...marker, expected: (await readDocumentVersion(store, marker.key)) ?? null }),
    );
    for (const cache of usedCaches.get((await cachedIdentity(store)).id) ?? [])
      await cache.deref()?.clear(marker.version);
  }
}

/** Returns a function that forgets the cache. */
function remember(storeId: string, cache: WeakRef<ErasableCache>): () => void {
  const caches = usedCaches.get(storeId) ?? new Set();
  usedCaches.set(storeId, caches.add(cache));
  return () => {
    if (caches.delete(cache) && caches.size === 0) usedCaches.delete(storeId);
  };
}
