/** Lists threads by reading their head objects. */

import type { ExpireRequest, ThreadsQuery } from "../../../src/storage/checkpoint/saver.ts";
import { type ThreadHeadObject, unpackThread } from "../format/thread-head-object.ts";
import type { StoreContext } from "../store-context.ts";
import { listAndLoad } from "./scan-prefix.ts";

/** Lists the IDs of threads that have commits. */
export async function threads(store: StoreContext, { after, limit }: ThreadsQuery): Promise<readonly string[]> {
  const start = after === undefined ? undefined : store.keys.head(after);
  const ids: string[] = [];
  for await (const thread of allThreads(store, start)) {
    if (thread.head.seq > 0) ids.push(thread.threadId);
    if (ids.length === limit) break;
  }
  return ids;
}

/** Lists threads that were last used before `beforeMs` and have no unfinished run. */
export async function listIdleThreads(
  store: StoreContext,
  { beforeMs, limit }: ExpireRequest,
): Promise<readonly string[]> {
  const ids: string[] = [];
  for await (const thread of allThreads(store)) {
    if (thread.activeRun === null && thread.touchedMs < beforeMs && !thread.deleted) ids.push(thread.threadId);
    if (ids.length === limit) break;
  }
  return ids;
}

/** Yields every thread head, including tombstones. */
export function allThreads(store: StoreContext, start?: string): AsyncGenerator<ThreadHeadObject> {
  return listAndLoad(store, store.keys.heads, start, async ({ key }) => {
    const fetched = await store.client.get(key);
    return fetched === undefined || fetched === "same" ? undefined : unpackThread(fetched.body, key);
  });
}
