/** The part of the runs API that manages stored data: thread records, search and the long-term store. */

import type { JsonObject } from "../request/json-types.ts";
import type { CallerContext } from "../request/normalize-run-context.ts";
import type { SignalReceipt, SignalRequest } from "../request/signal-request.ts";
import type { RunStatus } from "../run-record.ts";
import type { RunsPage, WaitReason } from "./run-response-types.ts";
import type { InspectionApi } from "./timeline-and-graph-api.ts";

export interface DataRequest {
  /** Withholds data whose residency rule excludes this region. The server sets it from the caller's headers. */
  readonly readerRegion?: string | undefined;
}

/**
 * `busy` while a run is unfinished. Otherwise the last run decides: `error` if it is failed or dead. A state update keeps
 * the status, unless it leaves no node to run.
 */
export type ThreadStatus = "idle" | "busy" | "interrupted" | "error";

export const threadStatuses: readonly ThreadStatus[] = ["idle", "busy", "interrupted", "error"];

/** A thread as returned by the API. */
export interface ThreadView {
  readonly threadId: string;
  readonly status: ThreadStatus;
  readonly metadata: JsonObject;
  readonly createdAtMs: number;
  /** When the last run was submitted or the metadata was changed, whichever is later. */
  readonly updatedAtMs: number;
  /** The graph of the last run. Absent before the first run. */
  readonly graph?: string;
  readonly lastRunId?: string;
}

/** Identifies one thread. */
export interface ThreadRequest extends DataRequest {
  readonly threadId: string;
}

/** Creates a thread without starting a run. */
export interface CreateThreadRequest extends DataRequest {
  /** Default: generated. */
  readonly threadId?: string | undefined;
  /** At most 64 keys and 16 KiB of JSON. */
  readonly metadata?: JsonObject | undefined;
  /** Whether an existing thread is an `AlreadyExists` error or is returned unchanged. Default: `reject`. */
  readonly ifExists?: "reject" | "return" | undefined;
  /** `residency` binds the thread to a rule, and `caller` and `user` name its owner for erasure. */
  readonly context?: CallerContext | undefined;
}

/** Updates a thread's metadata. */
export interface PatchThreadRequest extends ThreadRequest {
  /** Replaces these top-level keys and keeps the others. A null value removes its key. */
  readonly metadata: JsonObject;
}

/** A result must match every filter that is set. */
export interface SearchRequest<Status> extends DataRequest {
  readonly graph?: string | undefined;
  /** Matches any of these statuses. An empty list matches all. */
  readonly statuses?: readonly Status[] | undefined;
  /** The tenant of a token or of the server's `contextOf` overrides it. */
  readonly tenant?: string | undefined;
  readonly threadId?: string | undefined;
  /** Matches if each of these top-level keys has an equal value. */
  readonly metadata?: JsonObject | undefined;
  /** Like `metadata`, for values that a person has typed: `"10110"` matches that string and the number. At most four keys. */
  readonly metadataText?: Readonly<Record<string, string>> | undefined;
  /** The earliest creation time, inclusive, in epoch milliseconds. */
  readonly sinceMs?: number | undefined;
  /** The latest creation time, exclusive, in epoch milliseconds. */
  readonly untilMs?: number | undefined;
  /** The `next` cursor of the previous page. */
  readonly after?: string | undefined;
  /** The page size, from 1 to 1,000. Default: 100. */
  readonly limit?: number | undefined;
}

/** Filters and paging for a run search. */
export interface SearchRunsRequest extends SearchRequest<RunStatus> {
  /** Leaves out child runs. Default: false. */
  readonly excludeChildren?: boolean | undefined;
  /** Only the runs that act for this person. It has no index, so combine it with other filters in a large store. */
  readonly user?: string | undefined;
  /** Only the runs whose `waiting.reason` is one of these. An empty list matches all. */
  readonly waitingFor?: readonly WaitReason[] | undefined;
  /** Only the runs that ended at or after this time, in epoch milliseconds. */
  readonly endedSinceMs?: number | undefined;
  /** Only the runs that ended before this time, in epoch milliseconds. */
  readonly endedUntilMs?: number | undefined;
  /** Only the failed and dead runs of this failure group, as `getStats` names it. */
  readonly errorGroup?: string | undefined;
  /** Only the runs that hold a permit of this limit or key, as `getStats` names it. They are listed by ID. */
  readonly holdsLine?: string | undefined;
  /** Only the runs that wait for a permit of this limit or key. They are listed by priority and queue key, and then oldest first. */
  readonly waitsInLine?: string | undefined;
}

/** Filters and paging for a thread search. */
export interface SearchThreadsRequest extends SearchRequest<ThreadStatus> {
  /**
   * Lists the threads that wait for a person, at a question or a breakpoint, except children whose parent asks their questions.
   * Default: false.
   */
  readonly inbox?: boolean | undefined;
  /** Leaves out the threads of child runs. Default: false. */
  readonly excludeChildren?: boolean | undefined;
}

/** One page of thread search results. */
export interface ThreadsPage {
  readonly threads: readonly ThreadView[];
  /** Where the next page begins; absent after the last one. */
  readonly next?: string;
}

/** An entry of the long-term store. */
export interface StoreItem {
  readonly namespace: readonly string[];
  readonly key: string;
  readonly value: JsonObject;
  readonly createdAtMs: number;
  readonly updatedAtMs: number;
  readonly expiresAtMs?: number;
  /** The cosine similarity to the query, from -1 to 1. Set only by semantic search. */
  readonly score?: number;
}

/** Where an item comes from. */
export interface ItemOrigin {
  readonly isPrivate: boolean;
  /** The people who have written it. */
  readonly writers: readonly string[];
}

/** Each tenant and zone has its own items. */
export interface ItemScope extends DataRequest {
  /** The tenant of a token or of the server's `contextOf` overrides it. Default: that of `context`, or else the items of no tenant. */
  readonly tenant?: string | undefined;
  /** May name the tenant. In a write, `residency` binds the item to a rule, and `user` names its owner for erasure. */
  readonly context?: CallerContext | undefined;
  /**
   * Uses this user's private items. Reads also find the tenant's shared items, unless a private one has the same namespace
   * and key. Default: only the shared items.
   */
  readonly user?: string | undefined;
  /** Authorizes each item: searches skip one that it rejects, and other calls throw `NotFound`. Not for remote clients. */
  readonly accepts?: ((item: StoreItem, origin: ItemOrigin) => boolean) | undefined;
  /** @internal Rejects a shared item by its summary, like `accepts` but without loading it. A service may ignore this. */
  readonly mayAccept?: ((summary: { readonly terms: string }) => boolean) | undefined;
  /** @internal Refuses to hide another writer's shared item, and to read another user's old one. Set where no `memoryScope` is declared. */
  readonly protectsShared?: boolean | undefined;
  /** Restarts the TTL of the items that a read returns. Not for remote clients. Default: false. */
  readonly refreshTtl?: boolean | undefined;
  /** Required with several residency zones. Default: the store's zone. */
  readonly zone?: string | undefined;
}

/** Identifies one item in long-term memory. */
export interface ItemRequest extends ItemScope {
  /** A path of 1 to 32 labels, such as `["users", "ada"]`. */
  readonly namespace: readonly string[];
  readonly key: string;
}

/** Selects the texts of an item that are embedded. See `EmbeddingIndex`. */
export interface EmbeddedFields {
  readonly fields: readonly string[];
  readonly separateFields?: boolean | undefined;
}

/** The embedding model of a search, and the fields that it embeds by default. */
export interface ItemEmbedder extends EmbeddedFields {
  readonly region: string | undefined;
  embed(texts: string[]): Promise<number[][]>;
}

/** Creates or replaces an item in long-term memory. */
export interface PutItemRequest extends ItemRequest {
  readonly value: JsonObject;
  /** Expires the item this many milliseconds after the write. Default: never. */
  readonly ttlMs?: number | undefined;
  /** Fails with `Conflict` unless this is the item's `updatedAtMs`, or 0 for a missing item. Default: no condition. */
  readonly ifUpdatedAtMs?: number | undefined;
  /** Makes the item available to semantic search. */
  readonly embedding?: readonly number[] | undefined;
  /** Up to 31 more vectors of the same length, such as one for each field. The most similar one ranks the item. */
  readonly extraEmbeddings?: readonly (readonly number[])[] | undefined;
  /** Keeps the item's current vectors, which a write without `embedding` otherwise removes. Default: false. */
  readonly keepEmbedding?: boolean | undefined;
  /**
   * For writers without an embedding model. Discards the item's vectors, and lets the next search by `query` embed the new
   * value. An existing item that was left out of semantic search stays out. Fails with `FailedPrecondition` if the item has vectors
   * from unknown fields. Default: false.
   */
  readonly reembed?: boolean | undefined;
  /** @internal The fields from which `embedding` was computed, so that `reembed` uses the same ones. */
  readonly embeddedFields?: EmbeddedFields | undefined;
}

/** A query over long-term memory. */
export interface SearchItemsRequest extends ItemScope {
  /** The leading labels of the namespace. Default: all namespaces. */
  readonly prefix?: readonly string[] | undefined;
  /** For each field of the value, an equal value or operators: `$eq`, `$ne`, `$gt`, `$gte`, `$lt`, `$lte`, `$in`, `$nin`. */
  readonly filter?: JsonObject | undefined;
  /** Ranks the items that have an embedding of this length by similarity. */
  readonly embedding?: readonly number[] | undefined;
  /** @internal Embeds the items that were written with `reembed`. Not for remote clients. */
  readonly embedder?: ItemEmbedder | undefined;
  /** From 1 to 1,000. Default: 10. */
  readonly limit?: number | undefined;
  /** How many matches to skip. */
  readonly offset?: number | undefined;
}

/** Selects namespaces of long-term memory. */
export interface ListNamespacesRequest extends ItemScope {
  /** The leading labels. `*` matches any label, here and in `suffix`. */
  readonly prefix?: readonly string[] | undefined;
  readonly suffix?: readonly string[] | undefined;
  /** Truncates the namespaces to this many labels. */
  readonly maxDepth?: number | undefined;
  /** From 1 to 1,000. Default: 100. */
  readonly limit?: number | undefined;
  readonly offset?: number | undefined;
}

/** The long-term store. */
export interface ItemsApi {
  /** Resolves with null if the item does not exist or has expired. */
  getItem(request: ItemRequest, signal?: AbortSignal): Promise<StoreItem | null>;
  /** Creates or replaces an item. */
  putItem(request: PutItemRequest, signal?: AbortSignal): Promise<void>;
  /** Does nothing if the item does not exist. */
  deleteItem(request: ItemRequest, signal?: AbortSignal): Promise<void>;
  /** Lists the most recently updated items first, or with an `embedding` the most similar. */
  searchItems(request: SearchItemsRequest, signal?: AbortSignal): Promise<readonly StoreItem[]>;
  /** Lists the namespaces that have items, in code-point order. */
  listNamespaces(request: ListNamespacesRequest, signal?: AbortSignal): Promise<readonly (readonly string[])[]>;
}

/** Operations for threads, search and long-term memory. */
export interface DataApi extends ItemsApi, InspectionApi {
  /** Lists matching runs, newest first. */
  searchRuns(request: SearchRunsRequest, signal?: AbortSignal): Promise<RunsPage>;
  /** Lists matching threads, most recently created first. */
  searchThreads(request: SearchThreadsRequest, signal?: AbortSignal): Promise<ThreadsPage>;
  /** Creates a thread before its first run. This is optional, because a run also creates its thread. */
  createThread(request: CreateThreadRequest, signal?: AbortSignal): Promise<ThreadView>;
  /** Throws `NotFound` if the thread does not exist. */
  getThread(request: ThreadRequest, signal?: AbortSignal): Promise<ThreadView>;
  /** Updates a thread's metadata atomically, also during a run. Throws `NotFound` if the thread does not exist. */
  patchThread(request: PatchThreadRequest, signal?: AbortSignal): Promise<ThreadView>;
  /** Deletes a thread's checkpoints, runs and metadata, if it has any. Throws `ThreadBusy` if a run is unfinished. */
  deleteThread(request: ThreadRequest, signal?: AbortSignal): Promise<void>;
  /**
   * Sends a signal to a thread, and resolves once it is stored. It is kept until `ctx.waitForSignal` consumes it.
   *
   * @throws `ResourceExhausted` if the thread would have over 2,000 unconsumed signals, or over 2 MiB of them;
   * `InvalidArgument` if the workflow's `signals` do not allow it; `FailedPrecondition` if the run with `runId` has ended.
   */
  signal(request: SignalRequest, signal?: AbortSignal): Promise<SignalReceipt>;
}
