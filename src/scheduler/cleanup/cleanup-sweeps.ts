/** The work of the cleanup jobs. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { updateQuota } from "../../cluster/coordinator/queue/cluster-scope/update-quota.ts";
import type { Ports } from "../../ports.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { sweepDocuments } from "../../run/store/document-scans-and-updates.ts";
import { quotaPrefix } from "../../run/store/quota-document.ts";
import type { SweepProgress } from "../../run/store/sweeps/sweep-progress.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { sweepItems } from "../../storage/long-term-store/delete-expired-items.ts";
import { finishThreadDeletions } from "../../storage/retention/deletion/delete-thread.ts";
import { abortableSaver } from "../../storage/retention/expiry/abortable-saver.ts";
import { expireUnscheduledMarkers } from "../../storage/retention/schedule-ticks/unscheduled-threads.ts";
import { reclaimPermits } from "../../storage/waits/reclaim-permits.ts";
import { isInStoreZone } from "./is-in-store-zone.ts";

const foreignZoneWarning =
  "Only a server in the store's zone deletes its expired memories; run one there, and set its AGENTMATIC_REGION";

export async function sweepItemsAndThreads(
  coordinator: CoordinatorCore,
  sweep: { store: Saver; signal: AbortSignal; progress: SweepProgress; isFirst: boolean },
): Promise<void> {
  const { store, signal, progress, isFirst } = sweep;
  const { clock, logger } = coordinator.ports;
  const saver = abortableSaver(store, signal);
  await finishThreadDeletions(saver, clock.wallMs());
  await sweepQuotas(saver, coordinator.ports);
  // The sweep fetches every memory, whatever its residency rule.
  if (await isInStoreZone(coordinator.enforcer, store)) await sweepItems(saver, clock.wallMs(), progress);
  else if (isFirst)
    logger.log("warn", foreignZoneWarning, {
      region: coordinator.enforcer.region,
      storeRegion: (await store.identity()).region,
    });
}

export function sweepScheduleMarkers(store: Saver, nowMs: number, signal: AbortSignal): Promise<void> {
  return expireUnscheduledMarkers(abortableSaver(store, signal), nowMs);
}

/** A dead process can leave the quota of a concurrency key that no later run has. */
export function sweepQuotas(saver: Saver, ports: Ports): Promise<void> {
  return sweepDocuments(saver, quotaPrefix, ({ key }) =>
    updateQuota({ saver, ports }, key as DocumentKey, (quota) => reclaimPermits(saver, quota)),
  );
}
