/** Deletes whole threads, by ID or by age. */

import { compareCodePoints } from "../../../src/storage/checkpoint/code-point-order.ts";
import { type ExpireRequest, threadQueryMax } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle, checkLimit } from "../../../src/storage/checkpoint/store-errors.ts";
import type { Reply } from "../connection/transport-interface.ts";
import * as index from "../lua/indexes.ts";
import * as reads from "../lua/thread-reads.ts";
import { removeThread, touch as touchScript } from "../lua/thread-writes.ts";
import type { StoreContext } from "../store-context.ts";
import { removeRunIndexEntries, unindexRun } from "./remove-run-index-entries.ts";
import { locateRun } from "./runs.ts";

/** A sweep checks this many threads at a time, in ID order, out of at most `maxCandidates`. */
const sweepBatchSize = 200;
const maxCandidates = 5_000;

export async function deleteThread(store: StoreContext, threadId: string, withRunId = ""): Promise<void> {
  await store.checkIds({ threadId });
  const run = withRunId === "" ? undefined : await locateRun(store, withRunId);
  const [verdict, found] = (await store.onThread(removeThread, threadId, ["", withRunId])) as readonly Reply[];
  if (verdict === "busy") checkIdle(threadId, String(found));
  if (run?.threadId === threadId) await unindexRun(store, withRunId, threadId, run.token);
  if (verdict === "deleted") await unindexThread(store, threadId, found as readonly string[]);
}

export async function touch(store: StoreContext, threadId: string, atMs: number): Promise<void> {
  await store.checkIds({ threadId });
  await store.onThread(touchScript, threadId, [String(atMs)]);
}

export async function expire(store: StoreContext, { beforeMs, limit }: ExpireRequest): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  await store.ready();
  const removed: string[] = [];
  // Threads with an unfinished run stay in the index, so the next page must skip them.
  let busyCount = 0;
  for (;;) {
    const args = [String(beforeMs), String(busyCount), String(maxCandidates)];
    const found = (await store.onIndex(index.listUntouched, args, { trafficClass: "reads" })) as readonly string[];
    const ids = [...found].sort(compareCodePoints);
    for (let from = 0; from < ids.length; ) {
      const part = ids.slice(from, from + Math.min(sweepBatchSize, limit - removed.length));
      const verdicts = await Promise.all(part.map((threadId) => expireOne(store, threadId, beforeMs)));
      removed.push(...part.filter((_, at) => verdicts[at] === "deleted"));
      busyCount += verdicts.filter((verdict) => verdict === "busy").length;
      if (removed.length >= limit) return removed.sort(compareCodePoints);
      from += part.length;
    }
    if (ids.length < maxCandidates) return removed.sort(compareCodePoints);
  }
}

async function expireOne(
  store: StoreContext,
  threadId: string,
  beforeMs: number,
): Promise<"deleted" | "busy" | "reindexed"> {
  let lost = false;
  const onLost = () => {
    lost = true;
  };
  const reply = await store.onThread(removeThread, threadId, [String(beforeMs)], { onLost });
  const [verdict, found] = reply as readonly Reply[];
  if (verdict === "busy") return "busy";
  if (verdict === "recent" && found !== null) {
    await store.onIndex(index.touchThread, [threadId, String(found)]);
    return "reindexed";
  }
  // Clean up the index even if the thread was already deleted, by another caller or by an attempt whose reply was lost.
  await unindexThread(store, threadId, verdict === "deleted" ? (found as readonly string[]) : []);
  return verdict === "deleted" || lost ? "deleted" : "reindexed";
}

/** Removes a deleted thread from the index, and restores the entry if the thread was recreated concurrently. */
async function unindexThread(store: StoreContext, threadId: string, runs: readonly string[]): Promise<void> {
  for (const runId of runs) store.runThreads.delete(runId);
  await removeRunIndexEntries(store, threadId, runs);
  await store.onIndex(index.removeThread, [threadId]);
  const reply = (await store.onThread(reads.head, threadId, [])) as readonly Reply[];
  const touchedMs = reply[4];
  if (touchedMs !== null) await store.onIndex(index.touchThread, [threadId, String(touchedMs)]);
}
