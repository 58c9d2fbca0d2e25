/** Restores live-run markers and deletes orphaned objects after crashes (P12 and P23 in docs/internals/protocol.md). */

import { retryIfRewritten } from "../history/history-reader.ts";
import { epochOf } from "../keys.ts";
import type { StoreContext } from "../store-context.ts";
import { allThreads } from "./list-threads.ts";
import { processPendingDeletes } from "./pending-deletes-manifest.ts";
import { markersOf } from "./run-markers.ts";
import { deleteUnderPrefix } from "./scan-prefix.ts";

/** Options for `S3Saver.repair`. */
export interface RepairRequest {
  /** The cursor returned by the previous call. Omit it to start at the first thread. */
  readonly after?: string;
  /** The maximum number of threads to check; at least 1. */
  readonly limit: number;
}

/** The result of `S3Saver.repair`. */
export interface Repaired {
  /** The cursor for the next call, or absent if all threads have been checked. */
  readonly after?: string;
  /** The number of missing live-run markers that were restored. */
  readonly marked: number;
  /** The number of orphaned objects that were deleted. */
  readonly dropped: number;
}

const emptyBody = new Uint8Array(0);

export async function repair(store: StoreContext, { after, limit }: RepairRequest): Promise<Repaired> {
  let [seen, marked, dropped] = [0, 0, 0];
  const start = after === undefined ? undefined : store.keys.head(after);
  for await (const { threadId } of allThreads(store, start)) {
    marked += await restoreMarkers(store, threadId);
    await processPendingDeletes(store, threadId);
    dropped += await deleteOrphans(store, threadId);
    seen += 1;
    if (seen === limit) return { after: threadId, marked, dropped };
  }
  return { marked, dropped };
}

async function restoreMarkers(store: StoreContext, threadId: string): Promise<number> {
  const thread = await store.heads.read(threadId);
  let marked = 0;
  for (const key of thread?.runs.flatMap((run) => markersOf(store, run.runId, run)) ?? []) {
    if (await store.client.get(key)) continue;
    await store.client.put(key, emptyBody);
    marked += 1;
  }
  return marked;
}

/**
 * Deletes unreferenced objects of older epochs only, because the current owner may be about to reference what it just
 * wrote.
 */
async function deleteOrphans(store: StoreContext, threadId: string): Promise<number> {
  const { epoch, named: referenced } = await retryIfRewritten(threadId, async () => {
    const thread = await store.heads.read(threadId);
    return { epoch: thread?.epoch ?? 0, named: thread ? await store.reader.referencedKeys(thread) : new Set<string>() };
  });
  return deleteUnderPrefix(
    store,
    store.keys.thread(threadId),
    ({ key }) => epochOf(key) < epoch && !referenced.has(key),
  );
}
