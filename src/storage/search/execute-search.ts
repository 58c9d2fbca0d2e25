/** Runs a search request against a saver: validates it, queries each zone, and loads one page of results. */

import { invalid } from "../../errors.ts";
import type { SearchRequest } from "../../run/api/thread-search-and-store-api.ts";
import { checkId, zoned, zoneOf } from "../../run/ids.ts";
import { checkTenant } from "../../run/owner.ts";
import { checkMetadata } from "../../run/request/check-metadata.ts";
import { checkCount, checkLength, checkOneOf } from "../../run/request/field-validators.ts";
import { metadataTerms, tenantTerm } from "../../run/request/metadata.ts";
import { cachedIdentity } from "../../run/store/cached-identity.ts";
import type { Saver } from "../checkpoint/saver.ts";
import {
  mergeHits,
  newestFirst,
  type SearchHit,
  type SearchIndex,
  type SearchQuery,
} from "../checkpoint/search-index-interface.ts";
import { scanningIndex } from "./scanning-index.ts";

const defaultLimit = 100;
const maxLimit = 1_000;
/** Results are loaded this many at a time, so that a large page cannot fill the store's connection queue. */
const loadConcurrency = 16;

export interface SearchSubject<Status, Hit, View> {
  readonly statuses: readonly Status[];
  find(index: SearchIndex, query: SearchQuery<Status>, store: Saver): Promise<readonly Hit[]>;
  /** Resolves with undefined if the hit no longer matches or the caller may not see it. */
  load(hit: Hit, query: SearchQuery<Status>): Promise<View | undefined>;
}

/** The cursor always names a returned result, so it reveals nothing that `load` withheld. Throws `InvalidArgument`. */
export async function executeSearch<Status extends string, Hit extends SearchHit, View>(
  saver: Saver,
  request: SearchRequest<Status>,
  subject: SearchSubject<Status, Hit, View>,
): Promise<{ readonly views: readonly View[]; readonly next?: string }> {
  const query = parseRequest(request, subject.statuses);
  const { tenant, threadId } = request;
  const allZones = saver.zones ?? [[(await cachedIdentity(saver)).zone, saver] as const];
  const zones = [...allZones].filter(([zone]) => threadId === undefined || zone === zoneOf(threadId));
  // One extra hit shows whether another page follows.
  let limit = query.limit + 1;
  const views: View[] = [];
  for (let { after } = query; ; ) {
    const pages = zones.flatMap(([zone, store]) => {
      const byId = { tenantPrefix: tenant && zoned(zone, `${tenant}/`) };
      // A caller that chooses the ID of a tenant's run or thread need not start it with the tenant's name.
      const scopes = tenant && !request.prefixOnly ? [byId, { runTerm: tenantTerm(tenant) }] : [byId];
      return scopes.map((scope) => subject.find(searchIndexOf(store), { ...query, ...scope, after, limit }, store));
    });
    const hits = await mergeHits(pages, limit);
    for await (const [hit, view] of loadHits(hits, query.limit, (found) => subject.load(found, query))) {
      if (views.push(view) < query.limit) continue;
      return hit === hits.at(-1) && hits.length < limit ? { views } : { views, next: formatCursor(hit) };
    }
    if (hits.length < limit) return { views };
    after = hits.at(-1);
    // Without an index each query is a full scan, so a long stretch of skipped hits must take few queries.
    limit = Math.min(4 * limit, maxLimit + 1);
  }
}

export function searchIndexOf(saver: Saver): SearchIndex {
  return saver.searchIndex ?? scanningIndex(saver);
}

/** Whether threads can be found by the items of their lists, which 0.2 did not index. */
export async function indexesListItems({ searchIndex }: Saver): Promise<boolean> {
  return !searchIndex || (await searchIndex.lister?.outdated("", 1))?.length === 0;
}

/** The hit after a small page is loaded only if an earlier one was withheld. */
async function* loadHits<Hit, View>(
  hits: readonly Hit[],
  pageSize: number,
  load: (hit: Hit) => Promise<View | undefined>,
): AsyncGenerator<[Hit, View], void> {
  const batchSize = Math.min(loadConcurrency, pageSize);
  for (let start = 0; start < hits.length; start += batchSize) {
    const batch = hits.slice(start, start + batchSize);
    for (const [index, view] of (await Promise.all(batch.map(load))).entries()) if (view) yield [batch[index]!, view];
  }
}

function parseRequest<Status extends string>(
  request: SearchRequest<Status>,
  known: readonly Status[],
): SearchQuery<Status> {
  const { graph, statuses = [], tenant, threadId, metadata = {}, sinceMs, untilMs, limit = defaultLimit } = request;
  checkCount("limit", limit, 1, maxLimit);
  checkMetadata(metadata);
  if (graph !== undefined && typeof graph !== "string") throw invalid("graph", "must be a string");
  checkLength("graph", graph ?? "");
  if (tenant !== undefined) checkTenant("tenant", tenant);
  if (threadId !== undefined) checkId("threadId", threadId);
  if (sinceMs !== undefined) checkCount("sinceMs", sinceMs, 0, Number.MAX_SAFE_INTEGER);
  if (untilMs !== undefined) checkCount("untilMs", untilMs, 0, Number.MAX_SAFE_INTEGER);
  if (!Array.isArray(statuses)) throw invalid("statuses", "must be a list");
  for (const status of statuses) checkOneOf("statuses", status ?? "", known);
  // `untilMs` is the position after every ID of that millisecond.
  const bounds: SearchHit[] = untilMs === undefined ? [] : [{ createdAtMs: untilMs, id: "" }];
  if (request.after !== undefined) bounds.push(parseCursor(request.after));
  return {
    graph,
    statuses: statuses.length > 0 ? known.filter((status) => statuses.includes(status)) : undefined,
    threadId,
    terms: metadataTerms(metadata),
    sinceMs,
    after: bounds.sort(newestFirst).at(-1),
    limit,
  };
}

function formatCursor({ createdAtMs, id }: SearchHit): string {
  return `${createdAtMs}_${id}`;
}

function parseCursor(cursor: string): SearchHit {
  const [, time, id] = (typeof cursor === "string" && /^(\d{1,16}(?:\.\d+)?)_(.+)$/s.exec(cursor)) || [];
  if (time === undefined) throw invalid("after", "must be the `next` cursor of an earlier search");
  checkId("after", id);
  return { createdAtMs: Number(time), id };
}
