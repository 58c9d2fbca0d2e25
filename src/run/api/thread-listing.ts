/**
 * An in-process extension of `searchThreads`, in which the store sorts, counts and pages by offset. A service that cannot do
 * so, such as a remote one, responds without `listed`.
 */
import type { SearchThreadsRequest, ThreadStatus, ThreadsPage, ThreadView } from "./thread-search-and-store-api.ts";

export interface ThreadOrder {
  readonly by: "createdAt" | "updatedAt" | "id" | "status";
  readonly isAscending: boolean;
}

export interface ThreadRange {
  readonly order: ThreadOrder;
  readonly offset: number;
  readonly limit: number;
}

export interface ThreadListing {
  /** Metadata and list terms that must all be present. */
  readonly terms: readonly string[];
  /** Statuses as indexed. A thread indexed as `interrupted` or `error` may turn out to have another one. */
  readonly statuses?: readonly ThreadStatus[] | undefined;
  /** Lists only this zone, without the IDs that name a further tenant. */
  readonly endUserZone?: string | undefined;
  readonly range: ThreadRange | "count";
}

export interface ThreadListingRequest extends SearchThreadsRequest {
  readonly listing?: ThreadListing;
  /** Without `listing`: the caller discards the threads that lack one of these terms, so a service may leave them out. */
  readonly terms?: readonly string[];
}

export interface ListedThread extends ThreadView {
  /** True if the thread is known to have no checkpoint. */
  readonly isEmpty?: boolean;
}

export interface ThreadListingPage extends ThreadsPage {
  readonly threads: readonly ListedThread[];
  readonly listed?: {
    /** How many threads the store found in the range. */
    readonly count: number;
    /** If true, `count` and the offset include threads that a residency rule may withhold. Do not reveal them. */
    readonly mayWithhold: boolean;
  };
}
