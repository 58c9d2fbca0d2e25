/** The work of the cleanup jobs. It is loaded when something is due, so an edge worker starts without it. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { DataApi } from "../../run/api/thread-search-and-store-api.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { deleteExpiredItems } from "../../storage/long-term-store/delete-expired-items.ts";
import { abortableSaver } from "../../storage/retention/abortable-saver.ts";
import { finishThreadDeletions } from "../../storage/retention/delete-thread.ts";
import { expireUnscheduledMarkers } from "../../storage/retention/unscheduled-threads.ts";
import { deleteTemporaryThreads } from "./operations/delete-temporary-threads.ts";

export { expireIfUnused } from "./operations/delete-temporary-threads.ts";

/** Searching for unindexed temporary threads reads every thread record on some stores, so a process does it once a day. */
const sweepsPerSearch = 24;

export async function sweepItemsAndThreads(
  coordinator: CoordinatorCore,
  data: DataApi,
  { store, signal, earlierSweeps }: { store: Saver; signal: AbortSignal; earlierSweeps: number },
): Promise<void> {
  const { clock } = coordinator.ports;
  const saver = abortableSaver(store, signal);
  await finishThreadDeletions(saver, clock.wallMs());
  await deleteExpiredItems(saver, clock.wallMs());
  if (earlierSweeps % sweepsPerSearch === 0) await deleteTemporaryThreads(coordinator, data, store, signal);
}

export function sweepScheduleMarkers(store: Saver, nowMs: number, signal: AbortSignal): Promise<void> {
  return expireUnscheduledMarkers(abortableSaver(store, signal), nowMs);
}

/** The cleanup reads every memory, and a cron trigger may run anywhere. A store without a region holds no restricted data. */
export async function isInZoneOf({ enforcer: { zones, region } }: CoordinatorCore, store: Saver): Promise<boolean> {
  const [here, there] = [region, (await store.identity()).region].map((name) => zones.zoneOf(name) ?? name);
  return there === "" || here === there;
}
