/** Searches threads. What a residency rule withholds is omitted instead of redacted, because a match would reveal its metadata. */

import type { ThreadListingRequest } from "../../../run/api/thread-listing.ts";
import { type ThreadStatus, type ThreadsPage, threadStatuses } from "../../../run/api/thread-search-and-store-api.ts";
import { isChildThread } from "../../../run/child-ids.ts";
import { checkBoolean } from "../../../run/request/field-validators.ts";
import { metadataTerms } from "../../../run/request/metadata.ts";
import type { ResidencyRule } from "../../../run/run-record.ts";
import {
  mergeHits,
  type SearchIndex,
  type SearchQuery,
  type ThreadHit,
} from "../../../storage/checkpoint/search-index-interface.ts";
import { executeSearch } from "../../../storage/search/execute-search.ts";
import { isOtherTenantsThread } from "../../../storage/waits/thread-tenant.ts";
import { InboxFilter } from "../operations/inbox-filter.ts";
import { listThreads } from "../operations/list-threads.ts";
import { mayRead } from "./check-access.ts";
import type { DataOptions } from "./data-options.ts";
import { findThread } from "./find-thread.ts";
import { stoppedStatuses, viewThread } from "./view-thread.ts";

/** The index goes by a thread's runs, and cannot tell what a state update did. */
const indexedAs: Readonly<Record<ThreadStatus, readonly ThreadStatus[]>> = {
  idle: ["idle", ...stoppedStatuses],
  interrupted: ["interrupted"],
  error: ["error"],
  busy: ["busy"],
};

export async function searchThreads(options: DataOptions, request: ThreadListingRequest): Promise<ThreadsPage> {
  if (request.listing) {
    const allows = (rule: ResidencyRule | undefined) => mayRead(options, request, rule);
    const viewStopped = (hit: ThreadHit) => viewThread(options, hit);
    return await listThreads({ ...options, allows, viewStopped }, request.listing, request);
  }
  const { inbox = false, excludeChildren = false } = request;
  checkBoolean("excludeChildren", excludeChildren);
  checkBoolean("inbox", inbox);
  const inboxFilter = inbox && new InboxFilter(options.saver, (threadId) => isInterrupted(options, threadId));
  const { views, ...cursor } = await executeSearch(options.saver, request, {
    statuses: threadStatuses,
    find: async (index, query) => {
      const statuses = inbox ? indexedAs.interrupted : query.statuses?.flatMap((status) => indexedAs[status]);
      const terms = [...new Set([...query.terms, ...(request.terms ?? [])])];
      return await findThreads(index, { ...query, terms, statuses, skipsUnattended: inbox });
    },
    load: async (hit, { termSets, statuses = threadStatuses }) => {
      if (excludeChildren && isChildThread(hit.id)) return undefined;
      if (request.tenant && (await isOtherTenantsThread(options.saver, hit.id, request.tenant))) return undefined;
      if (!mayRead(options, request, await options.enforcer.threadRule(hit.id))) return undefined;
      const thread = await viewThread(options, hit);
      if (!statuses.includes(thread.status)) return undefined;
      if (inboxFilter && !(await inboxFilter.accepts(thread))) return undefined;
      // Applications authorize by metadata, so a thread that changed since the search must not be returned.
      const currentTerms = metadataTerms(thread.metadata);
      return termSets.some((terms) => terms.every((term) => currentTerms.includes(term))) ? thread : undefined;
    },
  });
  return { threads: views, ...cursor };
}

/** A tenant's term is on its runs, and on the record of a thread that it created, which may have no run yet. */
async function findThreads(index: SearchIndex, query: SearchQuery<ThreadStatus>): Promise<readonly ThreadHit[]> {
  const { runTerm, ...others } = query;
  if (runTerm === undefined) return await index.threads(query);
  const pages = [index.threads(query), index.threads({ ...others, terms: [...query.terms, runTerm] })];
  const hits = await mergeHits(pages, Number.POSITIVE_INFINITY);
  return [...new Map(hits.map((hit) => [hit.id, hit])).values()].slice(0, query.limit);
}

async function isInterrupted(options: DataOptions, threadId: string): Promise<boolean> {
  const hit = await findThread(options, threadId);
  return hit !== undefined && (await viewThread(options, hit)).status === "interrupted";
}
