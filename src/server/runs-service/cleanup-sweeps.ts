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
  const { clock, logger } = coordinator.ports;
  const saver = abortableSaver(store, signal);
  await finishThreadDeletions(saver, clock.wallMs());
  const zone = await findForeignZone(coordinator, store);
  if (zone === undefined) await deleteExpiredItems(saver, clock.wallMs());
  else if (earlierSweeps === 0)
    logger.log("warn", "Only a server in the store's zone deletes its expired memories; run one there", { zone });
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

/** Returns the store's zone if this process has a region outside it. */
async function findForeignZone(
  { enforcer: { zones, region } }: CoordinatorCore,
  store: Saver,
): Promise<string | undefined> {
  const zone = zones.zoneOf((await store.identity()).region);
  return region === "" || zones.zoneOf(region) === zone ? undefined : zone;
}
