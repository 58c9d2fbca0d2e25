/**
 * Reads and writes thread head objects. Changes are queued per thread and batched into one conditional PUT. Every
 * result is confirmed by that PUT or by a fresh read; the cache only saves reads.
 */

import { AgentmaticError } from "../../../src/errors.ts";
import { type Ports, sleep } from "../../../src/ports.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../src/util/backoff.ts";
import { trackContent } from "../../../src/util/content-caches.ts";
import type { BucketClient, FetchedObject } from "../connection/bucket-client.ts";
import type { EndEntry } from "../format/log-entries.ts";
import { maxStamps, packThread, type ThreadHeadObject, unpackThread } from "../format/thread-head-object.ts";
import { MissingObjectError } from "../history/history-reader.ts";
import { isFull, spill } from "../history/paged-log.ts";
import type { S3Keys } from "../keys.ts";

/**
 * A pure update of a head, which is applied again after a conflict. It throws `AgentmaticError` to reject the
 * operation.
 */
export type HeadChange<T> = (thread: ThreadHeadObject | undefined) => HeadChangeResult<T>;

/**
 * A change that first reads or writes other objects. The thread's later changes wait for it, so it must not await one. Its result is
 * stored only if the head has not changed since before those requests.
 */
export type AsyncHeadChange<T> = (thread: ThreadHeadObject | undefined) => Promise<HeadChangeResult<T>>;

export interface HeadChangeResult<T> {
  /** The new head, or the same object if nothing needs writing. */
  readonly thread: ThreadHeadObject | undefined;
  readonly result: T;
}

export interface HeadStoreOptions {
  readonly client: BucketClient;
  readonly keys: S3Keys;
  readonly ports: Ports;
  /** Copies outcomes to the run objects before their entries leave the head, so that lookups by run ID still work. */
  readonly settleRuns: (ends: readonly EndEntry[]) => Promise<void>;
}

/** A head and its ETag. Both are undefined if the object does not exist. */
interface Version {
  readonly thread: ThreadHeadObject | undefined;
  readonly etag: string | undefined;
}

interface PendingChange {
  readonly change: HeadChange<unknown> | AsyncHeadChange<unknown>;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
}

interface ThreadQueue {
  cached: Version | undefined;
  readonly queue: PendingChange[];
  running: boolean;
}

type Outcome = { readonly result: unknown } | { readonly error: unknown };

/** The number of idle threads whose head stays cached. */
const maxCachedThreads = 1_000;
const maxQueuedChanges = 10_000;
const maxBatchSize = 256;
/** The limit on compare-and-set attempts for one batch. */
const maxAttempts = 40;
/** How many of those attempts may have an unknown outcome while the head does not change. */
const maxUnknownOutcomes = 5;
const conflictBackoff: BackoffPolicy = { initialMs: 10, maxMs: 400, jitter: [0.25, 1.25] };

export class HeadStore {
  readonly #options: HeadStoreOptions;
  readonly #queues: Map<string, ThreadQueue> = new Map();

  constructor(options: HeadStoreOptions) {
    this.#options = options;
  }

  /** Reads the current head from S3. */
  async read(threadId: string): Promise<ThreadHeadObject | undefined> {
    const state = this.#queues.get(threadId);
    const version = await this.#load(threadId, state?.cached);
    // Do not update the cache during a write, whose result may be newer than this read.
    if (state && !state.running) state.cached = version;
    return version.thread;
  }

  /**
   * Returns the cached head, which may be stale. On a miss it loads and caches the head, saving the next change a read.
   */
  async readCached(threadId: string): Promise<ThreadHeadObject | undefined> {
    const state = this.#queueFor(threadId);
    if (state.cached) return state.cached.thread;
    const version = await this.#load(threadId, undefined);
    if (!state.running) state.cached ??= version;
    this.#evictIdle();
    return version.thread;
  }

  change<T>(threadId: string, change: HeadChange<T> | AsyncHeadChange<T>): Promise<T> {
    const state = this.#queueFor(threadId);
    if (state.queue.length >= maxQueuedChanges) {
      const text = `Thread ${threadId} already has ${maxQueuedChanges} queued writes. Retry later or reduce concurrency.`;
      return Promise.reject(new AgentmaticError("ResourceExhausted", text, { retryAfterMs: 100 }));
    }
    return new Promise<T>((resolve, reject) => {
      state.queue.push({ change, resolve: resolve as (result: unknown) => void, reject });
      if (!state.running) void this.#run(threadId, state);
    });
  }

  async #run(threadId: string, state: ThreadQueue): Promise<void> {
    state.running = true;
    // Yield once, so that changes made in the same tick share a batch.
    await undefined;
    while (state.queue.length > 0) {
      const batch = state.queue.splice(0, maxBatchSize);
      try {
        const outcomes = await this.#write(threadId, state, batch);
        batch.forEach(({ resolve, reject }, index) => {
          const outcome = outcomes[index]!;
          if ("error" in outcome) reject(outcome.error);
          else resolve(outcome.result);
        });
      } catch (error) {
        state.cached = undefined;
        for (const { reject } of batch) reject(error);
      }
    }
    state.running = false;
    this.#evictIdle();
  }

  async #write(threadId: string, state: ThreadQueue, batch: readonly PendingChange[]): Promise<readonly Outcome[]> {
    /** The results of each attempted PUT, by stamp, in case a later read shows that it was applied. */
    const issued = new Map<string, readonly Outcome[]>();
    let fresh = false;
    let unknown = 0;
    for (let round = 1; round <= maxAttempts; round++) {
      if (!state.cached) fresh = true;
      state.cached ??= await this.#load(threadId, undefined);
      const before: Version = state.cached;
      const landed = before.thread?.stamps.find((stamp) => issued.has(stamp));
      if (landed !== undefined) return issued.get(landed)!;
      const { thread, outcomes } = await applyChanges(before.thread, batch);
      if (thread === before.thread) {
        if (fresh && !outcomes.some(lacksObject)) return outcomes;
        // These results came from the cached head, or from one whose pages have been replaced, so confirm that it is current.
        state.cached = await this.#load(threadId, before);
        if (state.cached.etag === before.etag) return outcomes;
        fresh = true;
        continue;
      }
      const stamp = this.#options.ports.ids.next();
      issued.set(stamp, outcomes);
      const stamps = [stamp, ...(before.thread?.stamps ?? [])].slice(0, maxStamps);
      const next = await this.#spillIfFull({ ...thread!, stamps }, before.thread?.nextPos ?? 1);
      const key = this.#options.keys.head(threadId);
      const condition = before.etag === undefined ? "absent" : { match: before.etag };
      const put = await this.#options.client.putIf(key, packThread(next), condition);
      if (put.kind === "written") {
        state.cached = { thread: next, etag: put.etag };
        return outcomes;
      }
      if (put.kind === "unknown") {
        unknown += 1;
        if (unknown > maxUnknownOutcomes) throw put.error;
      }
      if (round > 1 || put.kind === "unknown") await this.#pause(round);
      state.cached = await this.#load(threadId, before);
      // Some servers answer the loser of a race with an error or a reset. A new head shows that the bucket accepts writes.
      if (state.cached.etag !== before.etag) unknown = 0;
      fresh = true;
    }
    throw new AgentmaticError(
      "Unavailable",
      `Could not write thread ${threadId}: it changed concurrently ${maxAttempts} times. Retry later.`,
    );
  }

  /**
   * `firstNewPos` is the first log position that is not stored yet. An end entry from there on stays in the tail, because its run
   * object would keep the state even if the write of the head then failed.
   */
  async #spillIfFull(thread: ThreadHeadObject, firstNewPos: number): Promise<ThreadHeadObject> {
    if (!isFull(thread)) return thread;
    const newEnd = thread.tail.findIndex(({ kind, pos }) => kind === "end" && pos >= firstNewPos);
    const tail = newEnd < 0 ? thread.tail : thread.tail.slice(0, newEnd);
    const { client, keys, ports, settleRuns } = this.#options;
    const spilled = spill({ ...thread, tail }, () => keys.data(thread.threadId, thread.epoch, ports.ids.next()));
    await Promise.all([
      settleRuns(tail.filter((entry) => entry.kind === "end")),
      ...spilled.objects.map(({ key, body }) => client.put(key, body)),
    ]);
    return { ...spilled.thread, tail: thread.tail.slice(tail.length) };
  }

  async #load(threadId: string, known: Version | undefined): Promise<Version> {
    const { client, keys } = this.#options;
    const key = keys.head(threadId);
    const fetched: FetchedObject | "same" | undefined = await client.get(key, known?.etag);
    if (fetched === "same") return known!;
    if (fetched === undefined) return { thread: undefined, etag: undefined };
    return { thread: unpackThread(fetched.body, key, threadId), etag: fetched.etag };
  }

  #pause(round: number): Promise<void> {
    const { timers, random } = this.#options.ports;
    return sleep(timers, backoffDelayMs(conflictBackoff, round, random));
  }

  #queueFor(threadId: string): ThreadQueue {
    const found = this.#queues.get(threadId);
    const state = found ?? { cached: undefined, queue: [], running: false };
    // Reinsert the entry to keep the map in least-recently-used order.
    if (found) this.#queues.delete(threadId);
    this.#queues.set(threadId, state);
    trackContent(this);
    return state;
  }

  /** Forgets the heads that no write is using. */
  clear(): void {
    this.#evictIdle(0);
  }

  #evictIdle(maxThreads: number = maxCachedThreads): void {
    for (const [threadId, state] of this.#queues) {
      if (this.#queues.size <= maxThreads) return;
      if (!state.running) this.#queues.delete(threadId);
    }
  }
}

function lacksObject(outcome: Outcome): boolean {
  return "error" in outcome && outcome.error instanceof MissingObjectError;
}

async function applyChanges(
  thread: ThreadHeadObject | undefined,
  batch: readonly PendingChange[],
): Promise<{ thread: ThreadHeadObject | undefined; outcomes: Outcome[] }> {
  let current = thread;
  const outcomes: Outcome[] = [];
  for (const { change } of batch) {
    try {
      const changed = await change(current);
      // Clear the stamps so that a later `replaceHead` in this batch detects the change.
      if (changed.thread !== current) current = changed.thread && { ...changed.thread, stamps: [] };
      outcomes.push({ result: changed.result });
    } catch (error) {
      outcomes.push({ error });
    }
  }
  return { thread: current, outcomes };
}
