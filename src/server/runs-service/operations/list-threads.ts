/** Executes a `ThreadListing` in the store of each zone, and merges the results. */

import type {
  ListedThread,
  ThreadListing,
  ThreadListingPage,
  ThreadListingRequest,
  ThreadOrder,
  ThreadRange,
} from "../../../run/api/thread-listing.ts";
import { zoned } from "../../../run/ids.ts";
import { metadataTerms, tenantTerm } from "../../../run/request/metadata.ts";
import type { ResidencyEnforcer } from "../../../run/residency/residency-enforcer.ts";
import type { ResidencyRule } from "../../../run/run-record.ts";
import { cachedIdentity } from "../../../run/store/cached-identity.ts";
import { loadThreadRecord, temporaryKey } from "../../../run/store/thread-record.ts";
import { compareCodePoints } from "../../../storage/checkpoint/code-point-order.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import type { ListedHit, ThreadFilter, ThreadLister } from "../../../storage/checkpoint/search-index-interface.ts";
import { hasClaimedThreads } from "../../../storage/waits/thread-tenant.ts";

export interface ListingDependencies {
  readonly saver: Saver;
  readonly enforcer: ResidencyEnforcer;
  readonly allows: (rule: ResidencyRule | undefined) => boolean;
  /** Reads the runs that decide the status of an interrupted or failed thread. */
  readonly viewStopped: (hit: ListedHit) => Promise<ListedThread>;
}

interface ZoneListing {
  readonly lister: ThreadLister;
  readonly filter: ThreadFilter;
  readonly region: string;
}

const loadConcurrency = 50;
/** Merging zones reads every hit up to the page's end. */
const maxMergedHits = 10_200;

const comparators: Readonly<Record<ThreadOrder["by"], (a: ListedHit, b: ListedHit) => number>> = {
  createdAt: (a, b) => a.createdAtMs - b.createdAtMs,
  updatedAt: (a, b) => a.updatedAtMs - b.updatedAtMs,
  status: (a, b) => compareCodePoints(a.status, b.status),
  id: (a, b) => compareCodePoints(a.id, b.id),
};

export async function listThreads(
  dependencies: ListingDependencies,
  listing: ThreadListing,
  { tenant }: ThreadListingRequest,
): Promise<ThreadListingPage> {
  const zones = await prepareZones(dependencies, listing, tenant);
  if (!zones) return { threads: [] };
  // Every rule in a store allows the store's own region.
  const mayWithhold = zones.some(({ region }) => region !== "" && !dependencies.allows({ regions: [region] }));
  const { range } = listing;
  if (range === "count") {
    const counts = await Promise.all(zones.map(({ lister, filter }) => lister.count(filter)));
    return { threads: [], listed: { count: counts.reduce((a, b) => a + b, 0), mayWithhold } };
  }
  if (zones.length > 1 && range.offset + range.limit > maxMergedHits) return { threads: [] };
  const hits = await findHits(zones, range);
  const threads: (ListedThread | undefined)[] = [];
  for (let start = 0; start < hits.length; start += loadConcurrency)
    threads.push(
      ...(await Promise.all(hits.slice(start, start + loadConcurrency).map((hit) => loadThread(dependencies, hit)))),
    );
  return { threads: threads.filter((thread) => thread !== undefined), listed: { count: hits.length, mayWithhold } };
}

/** Resolves with undefined if some zone's store cannot list threads. */
async function prepareZones(
  dependencies: ListingDependencies,
  { terms, statuses, endUserZone }: ThreadListing,
  tenant: string | undefined,
): Promise<ZoneListing[] | undefined> {
  const { saver } = dependencies;
  const conditions = {
    termSets: [[...new Set(terms)]],
    excludedTerms: metadataTerms({ [temporaryKey]: true }),
    statuses,
    plainIdsOnly: endUserZone !== undefined,
  };
  const zones: ZoneListing[] = [];
  for (const [zone, store] of saver.zones ?? [[(await cachedIdentity(saver)).zone, saver] as const]) {
    if (zone !== (endUserZone ?? zone)) continue;
    const lister = store.searchIndex?.lister;
    if (!lister) return undefined;
    // The lister finds a tenant's threads only by their prefix, which another tenant may have used too.
    if (tenant !== undefined && !(await ownsExactlyItsPrefix(zone, store, tenant))) return undefined;
    const filter = { ...conditions, tenantPrefix: tenant && zoned(zone, `${tenant}/`) };
    zones.push({ lister, filter, region: (await cachedIdentity(store)).region });
  }
  return zones;
}

async function ownsExactlyItsPrefix(zone: string, store: Saver, tenant: string): Promise<boolean> {
  const query = { terms: [tenantTerm(tenant)], limit: 1 };
  const hits = await Promise.all([store.searchIndex!.runs(query), store.searchIndex!.threads(query)]);
  return hits.flat().length === 0 && !(await hasClaimedThreads(store, zoned(zone, `${tenant}/`)));
}

async function findHits(zones: readonly ZoneListing[], range: ThreadRange): Promise<readonly ListedHit[]> {
  if (zones.length === 1) return await zones[0]!.lister.list(zones[0]!.filter, range);
  const { order, offset, limit } = range;
  const pages = zones.map(({ lister, filter }) => lister.list(filter, { order, offset: 0, limit: offset + limit }));
  const hits = (await Promise.all(pages)).flat();
  hits.sort((a, b) => comparators[order.by](a, b) || comparators.id(a, b));
  return (order.isAscending ? hits : hits.reverse()).slice(offset, offset + limit);
}

async function loadThread(
  { saver, enforcer, allows, viewStopped }: ListingDependencies,
  hit: ListedHit,
): Promise<ListedThread | undefined> {
  const { id: threadId, graph, lastRunId, ...fields } = hit;
  if (!allows(await enforcer.threadRule(threadId))) return undefined;
  if (hit.status === "interrupted" || hit.status === "error") return await viewStopped(hit);
  const metadata = (await loadThreadRecord(saver, threadId))?.metadata ?? {};
  return { threadId, ...fields, metadata, ...(graph !== undefined && lastRunId !== undefined && { graph, lastRunId }) };
}
