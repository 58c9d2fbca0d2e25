/**
 * Creates the jobs that delete expired memories, threads and schedule markers and the threads of stateless runs, and that finish
 * deletions which a crash interrupted.
 */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { DataApi } from "../../run/api/thread-search-and-store-api.ts";
import { type BackgroundJob, jobIntervalsMs, sweepStartDelayMs } from "../../run/background-job.ts";
import { documentName } from "../../run/store/collections.ts";
import { DueDocuments } from "../documents/due-documents.ts";
import { sweepItemsAndThreads, sweepScheduleMarkers } from "./cleanup-sweeps.ts";
import { expireIfUnused } from "./expire-if-unused.ts";
import { isInStoreZone } from "./is-in-store-zone.ts";
import { sweepEachZone } from "./sweep-job.ts";

export function createCleanupJobs(
  coordinator: CoordinatorCore,
  data: () => DataApi,
): Record<"cleanup" | "scheduleMarkers" | "threadExpiry", BackgroundJob> {
  const { saver, ports } = coordinator;
  const threadExpiry = new DueDocuments({
    documents: saver,
    collection: "thread",
    ports,
    intervalMs: jobIntervalsMs.threadExpiry,
    subject: "expired threads",
    handle: ({ key }) => expireIfUnused(coordinator, data(), documentName(key)),
  });
  return {
    cleanup: sweepEachZone(coordinator, (store) => {
      let isFirst = true;
      return {
        key: "sweep/cleanup",
        intervalMs: jobIntervalsMs.cleanup,
        subject: "expired items and threads",
        maySweepEarly: () => isInStoreZone(coordinator.enforcer, store),
        async sweep(signal, progress) {
          await sweepItemsAndThreads(coordinator, { store, signal, progress, isFirst });
          isFirst = false;
        },
      };
    }),
    scheduleMarkers: sweepEachZone(coordinator, (store) => ({
      key: "sweep/schedule-markers",
      intervalMs: jobIntervalsMs.scheduleMarkers,
      subject: "expired schedule markers",
      sweep: (signal) => sweepScheduleMarkers(store, ports.clock.wallMs(), signal),
    })),
    threadExpiry: { start: () => threadExpiry.start(sweepStartDelayMs), close: () => threadExpiry.close() },
  };
}
