/** Runs a search request against a saver: validates it, queries each zone, and loads one page of results. */

import { invalid } from "../../errors.ts";
import { createPageBudget } from "../../run/api/page-budget.ts";
import type { SearchRequest } from "../../run/api/thread-search-and-store-api.ts";
import { checkId, zoneOf } from "../../run/ids.ts";
import { checkTenant } from "../../run/owner.ts";
import { checkMetadata } from "../../run/request/check-metadata.ts";
import { checkCount, checkLength, checkOneOf, isObject } from "../../run/request/field-validators.ts";
import type { Json, JsonObject } from "../../run/request/json-types.ts";
import { metadataTerms } from "../../run/request/metadata.ts";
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
import { tenantScopes } from "./tenant-scopes.ts";

const defaultLimit = 100;
const maxLimit = 1_000;
/** Results are loaded this many at a time, so that a large page cannot fill the store's connection queue. */
const loadConcurrency = 16;
/** The most keys in `metadataText`. Each key can double the number of queries. */
const maxTextKeys = 4;

export interface ParsedSearch<Status> extends Omit<SearchQuery<Status>, "terms" | "after"> {
  /** A result must have all terms of one set. Each interpretation of `metadataText`, as strings or as JSON, has a set. */
  readonly termSets: readonly (readonly string[])[];
}

export interface SearchSubject<Status, Hit, View> {
  readonly statuses: readonly Status[];
  find(index: SearchIndex, query: SearchQuery<Status>): Promise<readonly Hit[]>;
  /** Resolves with undefined if the hit no longer matches or the caller may not see it. */
  load(hit: Hit, search: ParsedSearch<Status>): Promise<View | undefined>;
}

/** The cursor always names a returned result, so it reveals nothing that `load` withheld. Throws `InvalidArgument`. */
export async function executeSearch<Status extends string, Hit extends SearchHit, View>(
  saver: Saver,
  request: SearchRequest<Status>,
  subject: SearchSubject<Status, Hit, View>,
): Promise<{ readonly views: readonly View[]; readonly next?: string }> {
  const search = parseRequest(request, subject.statuses);
  const { termSets, ...query } = search;
  const { threadId, untilMs } = request;
  const zones = (await storesOf(saver)).filter(([zone]) => threadId === undefined || zone === zoneOf(threadId));
  const scopes = await Promise.all(zones.map(([zone, store]) => tenantScopes(zone, store, request)));
  // `untilMs` is the position after every ID of that millisecond.
  const bounds: SearchHit[] = untilMs === undefined ? [] : [{ createdAtMs: untilMs, id: "" }];
  if (request.after !== undefined) bounds.push(parseCursor(request.after));
  // One extra hit shows whether another page follows.
  let limit = query.limit + 1;
  const views: View[] = [];
  const fillsPage = createPageBudget();
  for (let after = bounds.sort(newestFirst).at(-1); ; ) {
    const pages = zones.flatMap(([, store], index) =>
      scopes[index]!.flatMap((scope) =>
        termSets.map((terms) => subject.find(searchIndexOf(store), { ...query, ...scope, terms, after, limit })),
      ),
    );
    const hits = await mergeHits(pages, limit);
    for await (const [hit, view] of loadHits(hits, query.limit, (found) => subject.load(found, search))) {
      if (views.push(view) < query.limit && !fillsPage(view)) continue;
      return hit === hits.at(-1) && hits.length < limit ? { views } : { views, next: formatCursor(hit) };
    }
    if (hits.length < limit) return { views };
    after = hits.at(-1);
    // Without an index each query is a full scan, so a long stretch of skipped hits must take few queries.
    limit = Math.min(4 * limit, maxLimit + 1);
  }
}

export async function storesOf(saver: Saver): Promise<(readonly [zone: string, store: Saver])[]> {
  return [...(saver.zones ?? [[(await cachedIdentity(saver)).zone, saver] as const])];
}

export function searchIndexOf(saver: Saver): SearchIndex {
  return saver.searchIndex ?? scanningIndex(saver);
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

/** Throws `InvalidArgument`. */
export function parseRequest<Status extends string>(
  request: SearchRequest<Status>,
  known: readonly Status[],
): ParsedSearch<Status> {
  const { graph, statuses = [], threadId, metadata = {}, metadataText = {}, sinceMs, limit = defaultLimit } = request;
  checkCount("limit", limit, 1, maxLimit);
  checkMetadata(metadata);
  checkScope(request);
  if (threadId !== undefined) checkId("threadId", threadId);
  if (!Array.isArray(statuses)) throw invalid("statuses", "must be a list");
  for (const status of statuses) checkOneOf("statuses", status ?? "", known);
  return {
    graph,
    statuses: statuses.length > 0 ? known.filter((status) => statuses.includes(status)) : undefined,
    threadId,
    termSets: readingsOf(metadataText).map((typed) => [...new Set([metadata, typed].flatMap(metadataTerms))]),
    sinceMs,
    limit,
  };
}

/** Checks the filters that statistics share with searches. */
export function checkScope(request: Pick<SearchRequest<never>, "graph" | "tenant" | "sinceMs" | "untilMs">): void {
  const { graph, tenant, sinceMs, untilMs } = request;
  if (graph !== undefined && typeof graph !== "string") throw invalid("graph", "must be a string");
  checkLength("graph", graph ?? "");
  if (tenant !== undefined) checkTenant("tenant", tenant);
  if (sinceMs !== undefined) checkCount("sinceMs", sinceMs, 0, Number.MAX_SAFE_INTEGER);
  if (untilMs !== undefined) checkCount("untilMs", untilMs, 0, Number.MAX_SAFE_INTEGER);
}

/** Returns every combination of the texts as strings and as JSON. */
function readingsOf(texts: Readonly<Record<string, string>>): JsonObject[] {
  const entries = isObject(texts) && !Array.isArray(texts) ? Object.entries(texts) : undefined;
  if (!entries || entries.length > maxTextKeys || entries.some(([, text]) => typeof text !== "string"))
    throw invalid("metadataText", `must be an object of at most ${maxTextKeys} strings; use metadata for other values`);
  let readings: JsonObject[] = [{}];
  for (const [key, text] of entries)
    readings = readings.flatMap((reading) => valuesOf(text).map((value) => ({ ...reading, [key]: value })));
  return readings;
}

function valuesOf(text: string): Json[] {
  try {
    const value: Json = JSON.parse(text);
    // A number beyond the safe integers matches only as text, because rounding could turn one long ID into another.
    return typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER ? [text] : [text, value];
  } catch {
    return [text];
  }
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
