/**
 * Creates the jobs that delete expired memories, expired threads and the threads of stateless runs, and that finish deletions
 * which a crash interrupted.
 */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { DataApi } from "../../run/api/thread-search-and-store-api.ts";
import { type BackgroundJob, jobIntervalsMs } from "../../run/background-job.ts";
import { documentName } from "../../run/store/collections.ts";
import { deleteExpiredItems } from "../../storage/long-term-store/delete-expired-items.ts";
import { finishThreadDeletions } from "../../storage/retention/delete-thread.ts";
import { DueDocuments } from "../../storage/retention/due-documents.ts";
import { Poller } from "../../util/poller.ts";
import { deleteTemporaryThreads, expireIfUnused } from "./operations/delete-temporary-threads.ts";

/** Searching for unindexed temporary threads reads every thread record on some stores, so it happens once a day. */
const sweepsPerSearch = 24;

export function createCleanupJobs(
  coordinator: CoordinatorCore,
  data: () => DataApi,
): Record<"cleanup" | "threadExpiry", BackgroundJob> {
  const { saver, ports } = coordinator;
  let sweeps = 0;
  const cleanup = new Poller({
    ports,
    intervalMs: jobIntervalsMs.cleanup,
    subject: "expired items and threads",
    async poll(): Promise<undefined> {
      await finishThreadDeletions(saver, ports.clock.wallMs());
      await deleteExpiredItems(saver, ports.clock.wallMs());
      if (sweeps++ % sweepsPerSearch === 0) await deleteTemporaryThreads(coordinator, data());
    },
  });
  const threadExpiry = new DueDocuments({
    documents: saver,
    collection: "thread",
    ports,
    intervalMs: jobIntervalsMs.threadExpiry,
    subject: "expired threads",
    handle: ({ key }) => expireIfUnused(coordinator, data(), documentName(key)),
  });
  return {
    cleanup: withStartDelay(cleanup, jobIntervalsMs.cleanup),
    threadExpiry: withStartDelay(threadExpiry, jobIntervalsMs.threadExpiry),
  };
}

function withStartDelay(poller: Poller | DueDocuments, delayMs: number): BackgroundJob {
  return { start: () => poller.start(delayMs), close: () => poller.close() };
}
