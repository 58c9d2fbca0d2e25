/**
 * Records what a removal will delete in a manifest, before the head stops referencing it. Otherwise an interrupted
 * removal would leave unreachable personal data in the bucket forever.
 */
import { AgentmaticError } from "../../../src/errors.ts";
import { maxListKeys } from "../connection/bucket-client.ts";
import type { DeletedRun, ThreadHeadObject } from "../format/thread-head-object.ts";
import { isDeleted } from "../head/head-changes.ts";
import { retryIfRewritten } from "../history/history-reader.ts";
import type { StoreContext } from "../store-context.ts";
import { deleteUnderPrefix } from "./scan-prefix.ts";

export interface PendingDeletes {
  readonly runs: readonly Pick<DeletedRun, "runId" | "token">[];
  /**
   * The objects referenced before the removal, to be deleted once unreferenced. For a thread deletion, the markers
   * of its runs.
   */
  readonly keys: readonly string[];
  /** The key prefix of the objects that the removal writes, which are orphaned if it fails. */
  readonly made?: string;
}

/** The stored manifest, which also identifies the head that the removal was based on. */
interface Manifest extends PendingDeletes {
  readonly life: number;
  readonly stamp: string | undefined;
}

const maxConcurrentTombstones = 16;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Writes the manifest, then calls `replace` to replace the head `from`. */
export async function withPendingDeletes(
  store: StoreContext,
  from: ThreadHeadObject,
  pending: PendingDeletes,
  replace: () => Promise<void>,
): Promise<void> {
  const { client, keys, ids } = store;
  const manifest: Manifest = { ...pending, life: from.life, stamp: from.stamps[0] };
  if (manifest.runs.length > 0 || manifest.made !== undefined) {
    await client.put(keys.pendingDeletes(from.threadId) + ids.next(), encoder.encode(JSON.stringify(manifest)));
  }
  try {
    await replace();
  } catch (thrown) {
    // A competing removal may have processed the manifest before all of its objects were written, so clean up again.
    if (!(thrown instanceof AgentmaticError))
      await retryIfRewritten(from.threadId, () => processManifest(store, from.threadId, manifest));
    throw thrown;
  }
}

/** Processes the thread's manifests, deleting whatever the head no longer references. */
export async function processPendingDeletes(store: StoreContext, threadId: string): Promise<void> {
  const { client, keys } = store;
  for (const { key } of await client.list(keys.pendingDeletes(threadId), maxListKeys)) {
    const fetched = await client.get(key);
    if (fetched === undefined || fetched === "same") continue;
    const manifest = JSON.parse(decoder.decode(fetched.body)) as Manifest;
    if (await retryIfRewritten(threadId, () => processManifest(store, threadId, manifest))) await client.delete([key]);
  }
}

/**
 * Returns false if the removal may still commit. If it lost to another change, only the objects that it wrote are
 * deleted.
 */
async function processManifest(store: StoreContext, threadId: string, manifest: Manifest): Promise<boolean> {
  const thread = await store.heads.read(threadId);
  if (!thread || thread.stamps[0] === manifest.stamp) return false;
  if (manifest.made !== undefined) {
    const referenced = await store.reader.referencedKeys(thread);
    await store.client.delete(manifest.keys.filter((key) => !referenced.has(key)));
    await deleteUnderPrefix(store, manifest.made, ({ key }) => !referenced.has(key));
  } else if (thread.life > manifest.life && manifest.keys.length > 0) await store.client.delete(manifest.keys);
  const runs = manifest.runs.filter(({ token }) => thread.life > manifest.life || isDeleted(thread, token));
  for (let from = 0; from < runs.length; from += maxConcurrentTombstones) {
    await Promise.all(
      runs.slice(from, from + maxConcurrentTombstones).map((run) => store.runObjects.writeTombstone(run)),
    );
  }
  return true;
}
