/**
 * Finds the threads that match a search and the user's authorization filter. Postgres and SQLite filter, sort, count and
 * page. Other stores and remote services list newest first, and the rest happens here, within the limit of `scanPages`.
 */

import { AgentmaticError } from "../../../errors.ts";
import type {
  ListedThread,
  ThreadListing,
  ThreadListingPage,
  ThreadListingRequest,
  ThreadOrder,
  ThreadRange,
} from "../../../run/api/thread-listing.ts";
import type { ThreadStatus } from "../../../run/api/thread-search-and-store-api.ts";
import { isChildThread } from "../../../run/child-ids.ts";
import { checkMetadata } from "../../../run/request/check-metadata.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { metadataTerms } from "../../../run/request/metadata.ts";
import { temporaryKey } from "../../../run/store/thread-record.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import {
  type AuthFilter,
  equalityConditions,
  filterTerms,
  hasEntries,
  matchesFilter,
} from "../request/metadata-filters.ts";
import { countMatches, type Page, scanPages, take } from "../request/paging.ts";
import { mayAddress, toPublicId } from "../request/zone-prefixed-ids.ts";
import { findDelayedThreads } from "../runs/find-runs.ts";
import { findThread } from "../thread-records/thread-access.ts";
import { readWireState } from "./state-views.ts";
import { withClientStatus } from "./thread-views.ts";

export interface ThreadConditions extends Page {
  readonly ids?: readonly string[] | undefined;
  readonly status?: ThreadStatus | undefined;
  readonly metadata: JsonObject;
  readonly values?: JsonObject | undefined;
  readonly includesTemporary?: boolean;
}

export const newestFirst: ThreadOrder = { by: "createdAt", isAscending: false };

const scanPageSize = 200;
/** A thread that is indexed with one of these may be shown with another status. */
const uncertainStatuses: readonly ThreadStatus[] = ["interrupted", "error"];
const sortFields = { createdAt: "createdAtMs", updatedAt: "updatedAtMs", id: "threadId", status: "status" } as const;

export class ThreadQuery {
  readonly #call: ApiCall;
  readonly #conditions: ThreadConditions;
  readonly #filter: AuthFilter;
  #delayedIds: Promise<ReadonlySet<string>> | undefined;

  /** The user's handler may change `conditions`. */
  static async authorize(call: ApiCall, conditions: ThreadConditions): Promise<ThreadQuery> {
    return new ThreadQuery(call, conditions, await call.auth.authorize("threads:search", conditions));
  }

  constructor(call: ApiCall, conditions: ThreadConditions, filter: AuthFilter) {
    this.#call = call;
    this.#conditions = { ...conditions, metadata: { ...conditions.metadata } };
    this.#filter = filter;
    checkMetadata(this.#conditions.metadata);
  }

  get isRestricted(): boolean {
    return Object.keys(this.#filter).length > 0;
  }

  /** Yields every match, however many there are, including the threads of stateless runs and child runs. */
  all(): AsyncGenerator<ListedThread, void> {
    const query = new ThreadQuery(this.#call, { ...this.#conditions, includesTemporary: true }, this.#filter);
    return query.#keepMatches(query.#scan(scanPageSize, Number.POSITIVE_INFINITY));
  }

  /** Pass each thread through `withDelayStatus` and `withClientStatus` before showing it. */
  async page(range: ThreadRange): Promise<ListedThread[]> {
    const delayed = this.#conditions.status === "busy" ? await this.#findDelayed() : [];
    if (delayed.length === 0) return await this.#pageOfIndex(range);
    const { order, offset, limit } = range;
    const others = await this.#pageOfIndex({ order, offset: 0, limit: offset + limit });
    const busy = [...others, ...delayed.map((thread) => ({ ...thread, status: "busy" as const }))];
    return sortThreads(busy, order).slice(offset, offset + limit);
  }

  async #pageOfIndex({ order, offset, limit }: ThreadRange): Promise<ListedThread[]> {
    const { status, values } = this.#conditions;
    const end = offset + limit;
    if (!status && !values) {
      const { threads, listed } = await this.#list({ order, offset, limit });
      if (!listed) return (await this.#sortHere(order, end)).slice(offset);
      const isComplete = !listed.mayWithhold || (offset === 0 && threads.length === listed.count);
      if (isComplete) return threads.filter((thread) => this.#matchesMetadata(thread));
    }
    const statuses = status === "error" ? [status] : status && [status, ...uncertainStatuses];
    const sorted = await this.#scanInOrder(order, end, statuses);
    return (sorted ? await take(this.#keepMatches(sorted), end) : await this.#sortHere(order, end)).slice(offset);
  }

  async count(): Promise<number> {
    const { status } = this.#conditions;
    const delayed = status && !uncertainStatuses.includes(status) ? await this.#findDelayed() : [];
    return (await this.#countIndex(delayed)) + (status === "busy" ? delayed.length : 0);
  }

  async #countIndex(delayed: readonly ListedThread[]): Promise<number> {
    const { status, values } = this.#conditions;
    const certain = status && (uncertainStatuses.includes(status) ? [] : [status]);
    const listed = values ? undefined : (await this.#list("count", certain)).listed;
    if (!listed || listed.mayWithhold) {
      const threads = await this.#scanInOrder(newestFirst, scanPageSize, certain && [...certain, ...uncertainStatuses]);
      return await countMatches(this.#keepMatches(threads ?? this.#scan(scanPageSize)));
    }
    if (!status) return listed.count;
    const uncertain = await this.#scanInOrder(
      newestFirst,
      scanPageSize,
      status === "error" ? [status] : uncertainStatuses,
    );
    if (!uncertain) throw indexChanged();
    const scanned = new Set<string>();
    const matches = await countMatches(this.#keepMatches(uncertain, scanned));
    const counted = delayed.filter((thread) => thread.status === status && !scanned.has(thread.threadId));
    return listed.count - counted.length + matches;
  }

  /** The index does not know delayed runs, so a search by status leaves their threads out and finds them this way. */
  async #findDelayed(): Promise<ListedThread[]> {
    const { ids } = this.#conditions;
    const found: ListedThread[] = [];
    for (const threadId of await this.#readDelayedIds()) {
      if (ids?.length && !ids.includes(toPublicId(this.#call, threadId))) continue;
      const thread = await this.#call.data.getThread({ threadId }).catch(ignoreNotFound);
      if (thread && this.#matchesMetadata(thread) && (await this.#matchesValues(thread))) found.push(thread);
    }
    return found;
  }

  #readDelayedIds(): Promise<ReadonlySet<string>> {
    this.#delayedIds ??= findDelayedThreads(this.#call);
    return this.#delayedIds;
  }

  async #list(range: ThreadListing["range"], statuses?: readonly ThreadStatus[]): Promise<ThreadListingPage> {
    const { data, auth, zone } = this.#call;
    const { ids, metadata } = this.#conditions;
    if (ids?.length) return { threads: [] };
    const terms = [...filterTerms(this.#filter), ...metadataTerms(metadata)];
    const listing = { terms, statuses, range, endUserZone: auth.user ? zone : undefined };
    // A remote service ignores the listing. Naming a thread keeps its wasted search short.
    const request: ThreadListingRequest = { listing, threadId: "-", limit: 1 };
    return await data.searchThreads(request);
  }

  /** Resolves with undefined if the store cannot sort. */
  async #scanInOrder(
    order: ThreadOrder,
    expected: number,
    statuses: readonly ThreadStatus[] | undefined,
  ): Promise<AsyncIterable<ListedThread> | undefined> {
    const firstLimit = Math.min(scanPageSize, expected);
    const first = await this.#list({ order, offset: 0, limit: firstLimit }, statuses);
    if (!first.listed) return undefined;
    return scanPages(async (after) => {
      const range = { order, offset: Number(after ?? 0), limit: after ? scanPageSize : firstLimit };
      const { threads, listed } = after ? await this.#list(range, statuses) : first;
      if (!listed) throw indexChanged();
      return [threads, listed.count < range.limit ? undefined : String(range.offset + range.limit)];
    });
  }

  async #sortHere(order: ThreadOrder, count: number): Promise<ListedThread[]> {
    const isScanOrder = order.by === "createdAt" && !order.isAscending && !this.#conditions.ids?.length;
    const found = await take(this.#keepMatches(this.#scan(count)), isScanOrder ? count : undefined);
    return sortThreads(found, order).slice(0, count);
  }

  async *#scan(expected: number, maxThreads?: number): AsyncGenerator<ListedThread, void> {
    const { ids, status, metadata } = this.#conditions;
    for (const id of ids ?? []) {
      const thread = await findThread(this.#call, id, {});
      if (thread) yield thread;
    }
    if (ids?.length) return;
    const statuses = status === "busy" ? ([status, "interrupted"] as const) : status && [status];
    const request: ThreadListingRequest = {
      metadata: { ...metadata, ...equalityConditions(this.#filter) },
      terms: filterTerms(this.#filter),
      statuses,
    };
    yield* scanPages(async (after) => {
      const limit = after ? scanPageSize : Math.min(scanPageSize, expected);
      const { threads, next } = await this.#call.data.searchThreads({ ...request, after, limit });
      return [threads, next];
    }, maxThreads);
  }

  /** Checks every condition, because a thread may have changed since the store matched it, or moved to a later page. */
  async *#keepMatches(
    threads: AsyncIterable<ListedThread> | Iterable<ListedThread>,
    seen = new Set<string>(),
  ): AsyncGenerator<ListedThread, void> {
    const { status } = this.#conditions;
    const delayedIds = status && (await this.#readDelayedIds());
    for await (const thread of threads) {
      if (seen.has(thread.threadId)) continue;
      seen.add(thread.threadId);
      if (!this.#matchesMetadata(thread) || delayedIds?.has(thread.threadId)) continue;
      const shown = await withClientStatus(this.#call, thread);
      if (status && shown.status !== status) continue;
      if (await this.#matchesValues(thread)) yield shown;
    }
  }

  async #matchesValues(thread: ListedThread): Promise<boolean> {
    const { values } = this.#conditions;
    return !values || hasEntries((await readWireState(this.#call, thread)).values, values);
  }

  #matchesMetadata({ threadId, metadata }: ListedThread): boolean {
    const isUnlisted = metadata[temporaryKey] === true || isChildThread(threadId);
    if (isUnlisted && !this.#conditions.includesTemporary) return false;
    if (!mayAddress(this.#call, toPublicId(this.#call, threadId))) return false;
    return matchesFilter(metadata, this.#filter) && hasEntries(metadata, this.#conditions.metadata);
  }
}

function sortThreads(threads: readonly ListedThread[], { by, isAscending }: ThreadOrder): ListedThread[] {
  const [field, direction] = [sortFields[by], isAscending ? 1 : -1];
  return threads.toSorted((a, b) => direction * (Number(a[field] > b[field]) - Number(a[field] < b[field])));
}

function indexChanged(): AgentmaticError {
  return new AgentmaticError("Unavailable", "The tenant's threads have changed during the search. Retry it.");
}
