/**
 * Empties caches after an erasure. An entry may have served several people, so all entries go.
 *
 * The erasing process clears its own. Other processes see a new version of one document in the store: before they use a node
 * cache, and whenever their `ErasureWatcher` or `watchNodeCaches` polls.
 */
import type { Ids } from "../../../ports.ts";
import { cachedIdentity } from "../../../run/store/cached-identity.ts";
import { writeDocument } from "../../../run/store/collections.ts";
import { storeOf, zoneStores } from "../../../run/store/document-index.ts";
import { readDocumentVersion, retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import { clearContentCaches } from "../../../util/content-caches.ts";
import type { Saver } from "../saver.ts";

/** One graph's entries in a cache. Keep one instance for as long as the cache lives. */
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
  const erasureId = await readLastErasure(store);
  if (erasureId !== undefined) await clearOnce(cache, storeId, erasureId);
}

export function hasNodeCaches(): boolean {
  return usedCaches.size > 0;
}

/** Returns the ID of the last erasure in one zone's store. */
export function readLastErasure(store: Saver): Promise<string | undefined> {
  return readDocumentVersion(store, lastErasureKey);
}

/** Clears this process's caches for an erasure in one zone's store. */
export async function clearCaches(store: Saver, erasureId: string): Promise<void> {
  const { id: storeId } = await cachedIdentity(store);
  for (const reference of usedCaches.get(storeId) ?? []) {
    const cache = reference.deref();
    if (cache) await clearOnce(cache, storeId, erasureId);
  }
  clearContentCaches();
}

async function clearOnce(cache: ErasableCache, storeId: string, erasureId: string): Promise<void> {
  const cleared = clearedFor.get(cache)!;
  if (cleared.get(storeId) === erasureId) return;
  await cache.clear(erasureId);
  cleared.set(storeId, erasureId);
}

/** Clears this process's caches now, and notifies other processes to clear theirs. */
export async function eraseCaches(saver: Saver, ids: Ids): Promise<void> {
  const marker = { key: lastErasureKey, version: ids.next(), value: new TextEncoder().encode('{"format":1}') } as const;
  for (const store of zoneStores(saver)) {
    await retryOnConflict(async () =>
      writeDocument(store, { ...marker, expected: (await readDocumentVersion(store, marker.key)) ?? null }),
    );
    await clearCaches(store, marker.version);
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
