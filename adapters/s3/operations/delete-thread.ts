/** Deletes whole threads, by ID or by age. The head becomes a tombstone before any object is deleted. */

import { noHead } from "../../../src/run/store/thread-claim-types.ts";
import type { ExpireRequest } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle } from "../../../src/storage/checkpoint/store-errors.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import { replaceHead } from "../head/head-changes.ts";
import { epochOf } from "../keys.ts";
import type { StoreContext } from "../store-context.ts";
import { listIdleThreads } from "./list-threads.ts";
import { processPendingDeletes, withPendingDeletes } from "./pending-deletes-manifest.ts";
import { retryOnConflict } from "./retry-on-conflict.ts";
import { markersOf } from "./run-markers.ts";
import { deleteUnderPrefix } from "./scan-prefix.ts";

interface DeleteThreadOptions {
  /** Cancels the deletion if it returns true for the current head. */
  readonly unless?: (thread: ThreadHeadObject) => boolean;
  readonly withRunId?: string | undefined;
}

/** Returns whether the thread was deleted. */
export function deleteThread(
  store: StoreContext,
  threadId: string,
  { unless, withRunId }: DeleteThreadOptions,
): Promise<boolean> {
  return retryOnConflict(threadId, async () => {
    const thread = await store.heads.read(threadId);
    if (!thread || unless?.(thread)) return false;
    if (thread.runs.some(({ runId }) => runId !== withRunId)) checkIdle(threadId, thread.activeRun);
    const stored = await store.reader.runs(thread);
    const runs = stored.map(({ runId, token }) => ({ runId, token }));
    if (thread.deletedRun) runs.push(thread.deletedRun);
    const markers = stored.flatMap((run) => markersOf(store, run.runId, run));
    const epoch = thread.epoch + 1;
    const emptied: Partial<ThreadHeadObject> = {
      activeRun: null,
      runs: [],
      head: noHead,
      rootSeq: 0,
      nonce: "",
      tail: [],
      tree: [],
      loose: false,
      mailbox: undefined,
    };
    const tombstone: ThreadHeadObject = { ...thread, ...emptied, epoch, life: thread.life + 1, deleted: true };
    await withPendingDeletes(store, thread, { runs, keys: markers }, () =>
      store.heads.change(threadId, replaceHead(thread, tombstone)),
    );
    await processPendingDeletes(store, threadId);
    await deleteUnderPrefix(store, store.keys.thread(threadId), ({ key }) => epochOf(key) < epoch);
    return true;
  });
}

export async function expire(store: StoreContext, request: ExpireRequest): Promise<readonly string[]> {
  const isUsed = (thread: ThreadHeadObject) =>
    thread.touchedMs >= request.beforeMs || thread.deleted || thread.activeRun !== null;
  const deleted: string[] = [];
  for (const threadId of await listIdleThreads(store, request)) {
    if (await deleteThread(store, threadId, { unless: isUsed })) deleted.push(threadId);
  }
  return deleted;
}
