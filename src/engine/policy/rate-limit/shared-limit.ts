/**
 * The per-process client of one shared rate limit. It reserves batches of permits from the store by compare-and-set and
 * grants them in FIFO order. When the limit is saturated, it writes at most twice a second, or eight times if the
 * burst is less than a second of its rate.
 */

import { AgentmaticError } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { isClosedStoreError } from "../../../run/errors/closed-store-error.ts";
import { infrastructureCodes } from "../../../run/errors/transient-store-errors.ts";
import { findPreview, hashInPreview } from "../../../run/preview.ts";
import { type DocumentKey, writeDocument } from "../../../run/store/collections.ts";
import { type DocumentStore, readDocument, type StoredDocument } from "../../../run/store/document-store-interface.ts";
import { type BackoffPolicy, backoffDelayMs, withJitter } from "../../../util/backoff.ts";
import { type LimitPolicy, limitKey } from "./limit-policy.ts";
import { type StoredBucket, TokenBucketEstimate } from "./token-bucket-estimate.ts";

export type Documents = Pick<DocumentStore, "getDocument" | "putDocument">;
export type LimitPorts = Pick<Ports, "clock" | "timers" | "random" | "ids">;

export interface LimitWaitOptions {
  readonly signal: AbortSignal;
  /** The deadline on the monotonic clock. */
  readonly deadlineMs?: number | undefined;
  /** Called periodically during the wait. */
  readonly heartbeat?: () => void;
  /** Called once the wait is for more than a store round trip, and then periodically. */
  readonly onWait?: () => void;
  /** The same object for all calls of one run on a worker. */
  readonly slot?: { workerSlots(): number } | undefined;
  /** Called periodically while the run is behind as many others as its worker has slots. That time counts as queue time. */
  readonly onQueued?: (sinceMs: number) => void;
}

interface Waiter extends LimitWaitOptions {
  /** When the wait began, or when the run last counted as queued. */
  startMs: number;
  readonly grant: (tokens: number) => void;
  readonly fail: (error: unknown) => void;
}

type Stored = Partial<Record<Kind, StoredBucket>>;
type Kind = "requests" | "tokens";

const maxWaiters = 10_000;
const defaultMaxWaitMs = 300_000;
/** The minimum interval between store writes while capacity is low, unless the bucket would overflow in that time. */
const maxBatchWindowMs = 500;
const heartbeatMs = 500;
const storeBackoff: BackoffPolicy = { initialMs: 10, maxMs: 1_000, jitter: [0.5, 1.5] };
/** Authentication and permission errors from the store are thrown after this many retries (about 30 seconds). */
const maxStoreRejections = 36;
/** The assumed tokens per call until actual usage is reported. */
const initialTokenEstimate = 1_000;

/** The format version of the stored document. */
const format = 1;

const encoder = new TextEncoder();

export class SharedLimit {
  readonly #policy: LimitPolicy;
  readonly #key: DocumentKey;
  readonly #documents: Documents;
  readonly #ports: LimitPorts;
  readonly #buckets: ReadonlyMap<Kind, TokenBucketEstimate>;
  readonly #expiryMs: number;
  readonly #batchWindowMs: number;
  readonly #waiters: Set<Waiter> = new Set();
  /** The unused permits of the latest batch. */
  #permits = 0;
  #permitsExpireMs = 0;
  /** The number of permits in the latest batch. Each reserves `#tokens` tokens. */
  #batchSize = 0;
  #tokens = 0;
  #reservedAtMs = Number.NEGATIVE_INFINITY;
  /** The last seen document version: null if the document does not exist, undefined if it must be read. */
  #version: string | null | undefined;
  #running = false;
  #isPaused = false;
  #isStoreFailing = false;
  /** The moving average of tokens per call. `#tokenDebt` is the usage in excess of the reservations. */
  #tokensPerCall = initialTokenEstimate;
  #tokenDebt = 0;

  constructor(policy: LimitPolicy, documents: Documents, ports: LimitPorts) {
    this.#policy = policy;
    const preview = findPreview()?.name;
    this.#key = limitKey(preview ? hashInPreview(policy.name, preview) : policy.name);
    this.#documents = documents;
    this.#ports = ports;
    const buckets = new Map<Kind, TokenBucketEstimate>();
    if (policy.requests) buckets.set("requests", new TokenBucketEstimate(policy.requests, policy.maxWaitMs === 0));
    if (policy.tokens) buckets.set("tokens", new TokenBucketEstimate(policy.tokens));
    this.#buckets = buckets;
    this.#expiryMs = Math.min(...[...buckets.values()].map(({ expiryMs }) => expiryMs));
    const halfFullMs = [...buckets.values()].map(({ capacity, refillMs }) => (capacity * refillMs) / 2);
    this.#batchWindowMs = Math.min(maxBatchWindowMs, ...halfFullMs);
  }

  get idle(): boolean {
    return !this.#running && this.#ports.clock.monotonicMs() >= this.#permitsExpireMs;
  }

  /**
   * Waits for a permit, or until the signal aborts, and returns the number of tokens reserved.
   *
   * @throws `ResourceExhausted` once the wait is certain to exceed the deadline or `maxWaitMs`.
   */
  async take(waiting: LimitWaitOptions): Promise<number> {
    waiting.signal.throwIfAborted();
    const nowMs = this.#ports.clock.monotonicMs();
    if (this.#waiters.size === 0 && this.#takePermit(nowMs)) return this.#tokens;
    if (this.#waiters.size >= maxWaiters)
      throw this.#exhaustedError(`the wait queue is full (${maxWaiters} calls)`, 1_000);
    const { promise, resolve, reject } = Promise.withResolvers<number>();
    const waiter: Waiter = { ...waiting, startMs: nowMs, grant: resolve, fail: reject };
    const onAbort = () => reject(waiting.signal.reason);
    waiting.signal.addEventListener("abort", onAbort, { once: true });
    this.#waiters.add(waiter);
    if (this.#isPaused) waiting.onWait?.();
    this.#start();
    try {
      return await promise;
    } finally {
      this.#waiters.delete(waiter);
      waiting.signal.removeEventListener("abort", onAbort);
    }
  }

  /** Records the difference between a call's actual and reserved tokens. The next reservation settles it. */
  correct(tokens: number): void {
    if (!this.#buckets.has("tokens")) return;
    this.#tokenDebt = Math.max(this.#tokenDebt + tokens, -this.#tokensPerCall);
    this.#tokensPerCall = Math.max(1, this.#tokensPerCall + tokens / 8);
    // Write a large debt immediately, so that other processes do not overestimate the capacity.
    if (this.#tokenDebt > this.#tokensPerCall) this.#start();
  }

  #takePermit(nowMs: number): boolean {
    if (this.#permits === 0 || nowMs >= this.#permitsExpireMs) return false;
    this.#permits--;
    return true;
  }

  #start(): void {
    if (this.#running) return;
    this.#running = true;
    this.#run()
      .catch((thrown: unknown) => {
        for (const waiter of this.#waiters) waiter.fail(thrown);
        this.#waiters.clear();
      })
      .finally(() => {
        this.#running = false;
        if (this.#waiters.size > 0) this.#start();
      });
  }

  async #run(): Promise<void> {
    for (let tries = 0; this.#waiters.size > 0 || this.#tokenDebt > this.#tokensPerCall; ) {
      try {
        if (this.#version === undefined) await this.#refresh();
        const nowMs = this.#ports.clock.monotonicMs();
        const waitMs = this.#waitMs(nowMs);
        if (waitMs > 0 && this.#waiters.size > 0) {
          // Add jitter to avoid write conflicts, then read again because another process may have written.
          await this.#pause(waitMs + withJitter(Math.min(waitMs, this.#batchWindowMs / 4), this.#ports.random, [0, 1]));
          this.#version = undefined;
        } else await this.#reserveBatch(nowMs);
        [tries, this.#isStoreFailing] = [0, false];
      } catch (thrown) {
        const error = AgentmaticError.from(thrown);
        if (isClosedStoreError(error)) throw error;
        if (!error.retryable && (!infrastructureCodes.includes(error.code) || tries >= maxStoreRejections)) throw error;
        this.#version = undefined;
        // Without waiters `#pause` returns at once, so retrying would spin. The next reservation pays the token debt.
        if (this.#waiters.size === 0 && error.code !== "Conflict") return;
        this.#isStoreFailing = error.code !== "Conflict";
        await this.#pause(backoffDelayMs(storeBackoff, tries++, this.#ports.random));
      }
    }
  }

  async #refresh(): Promise<void> {
    const found = await this.#documents.getDocument(this.#key);
    const nowMs = this.#ports.clock.monotonicMs();
    const stored = readStored(found);
    for (const [kind, bucket] of this.#buckets) bucket.observe(stored[kind], nowMs);
    this.#version = found?.version ?? null;
  }

  /**
   * Returns the time until every bucket holds one unit. All processes use this threshold, because one that waited for
   * more would starve. A call that costs more overdraws the bucket and delays later calls.
   */
  #waitMs(nowMs: number): number {
    let waitMs = 0;
    for (const bucket of this.#buckets.values()) {
      const available = bucket.at(nowMs);
      waitMs = Math.max(waitMs, (1 - available) * bucket.refillMs);
      // While capacity is low, wait so that more calls share the next write.
      if (available < bucket.capacity / 2) waitMs = Math.max(waitMs, this.#reservedAtMs + this.#batchWindowMs - nowMs);
    }
    return waitMs;
  }

  async #reserveBatch(nowMs: number): Promise<void> {
    const { clock, ids } = this.#ports;
    const calls = this.#nextBatchSize(nowMs);
    const stored: Stored = {};
    for (const [kind, bucket] of this.#buckets) stored[kind] = bucket.planWithdrawal(this.#charge(kind, calls), nowMs);
    const tokens = this.#costOf("tokens");
    const paid = this.#charge("tokens", calls) - calls * tokens;
    const put = { key: this.#key, version: ids.next(), expected: this.#version ?? null };
    await writeDocument(this.#documents, { ...put, value: encoder.encode(JSON.stringify({ format, ...stored })) });
    const doneMs = clock.monotonicMs();
    this.#version = put.version;
    this.#tokenDebt -= paid;
    for (const [kind, bucket] of this.#buckets) bucket.recordWrite(stored[kind]!, nowMs);
    this.#permits = calls;
    this.#reservedAtMs = nowMs;
    this.#batchSize = calls;
    this.#tokens = tokens;
    this.#permitsExpireMs = nowMs + this.#expiryMs;
    for (const waiter of this.#waiters) {
      if (!this.#takePermit(doneMs)) break;
      this.#waiters.delete(waiter);
      waiter.grant(tokens);
    }
  }

  /** Sizes the batch for the current waiters, or doubles the previous batch if it ran out before expiring. */
  #nextBatchSize(nowMs: number): number {
    const waiting = this.#waiters.size;
    // At a low rate, a spare permit that expires unused would make a later call fail, unless that call can wait.
    const maySpare = this.#policy.maxWaitMs !== 0 || (this.#buckets.get("requests")?.refillMs ?? 0) < this.#expiryMs;
    const busy = maySpare && nowMs < this.#permitsExpireMs && this.#permits === 0;
    let calls = busy ? Math.max(waiting, this.#batchSize * 2) : waiting;
    for (const [kind, bucket] of this.#buckets) {
      const available = Math.floor((bucket.at(nowMs) - this.#charge(kind, 0)) / this.#costOf(kind));
      // Leave half of the capacity for other processes, unless local calls are already waiting for it.
      calls = Math.min(calls, Math.max(Math.min(waiting, available), Math.floor(available / 2), Math.min(waiting, 1)));
    }
    return calls;
  }

  #costOf(kind: Kind): number {
    return kind === "requests" ? 1 : Math.max(1, Math.round(this.#tokensPerCall));
  }

  /** Returns the amount to withdraw for `calls`, including the token debt of earlier calls. */
  #charge(kind: Kind, calls: number): number {
    return Math.max(0, calls * this.#costOf(kind) + (kind === "requests" ? 0 : Math.round(this.#tokenDebt)));
  }

  #waitEndMs({ startMs, deadlineMs = Number.POSITIVE_INFINITY }: Waiter): number {
    return Math.min(startMs + (this.#policy.maxWaitMs ?? defaultMaxWaitMs), deadlineMs);
  }

  /**
   * Rejects waiters that would miss their deadline even if no other process used any capacity.
   *
   * A worker takes more runs than it has slots only because waiters release theirs. The extra runs would otherwise be in the
   * queue, so `maxWaitMs` and their tasks' timeouts count only once fewer runs than slots are ahead of them.
   */
  #rejectLateWaiters(nowMs: number): void {
    let position = 0;
    const runsAhead = new Set<object>();
    for (const waiter of this.#waiters) {
      position++;
      const { slot } = waiter;
      const mayQueue = this.#policy.maxWaitMs !== 0;
      if (mayQueue && slot && runsAhead.size - Number(runsAhead.has(slot)) >= Math.max(1, slot.workerSlots())) {
        waiter.onQueued?.(waiter.startMs);
        waiter.startMs = nowMs;
        continue;
      }
      let readyMs = nowMs;
      for (const [kind, bucket] of this.#buckets) {
        const needed = (position - 1) * this.#costOf(kind) + 1;
        readyMs = Math.max(readyMs, nowMs + (needed - bucket.at(nowMs)) * bucket.refillMs);
      }
      // A call that may not wait still gets the capacity that is there, although the next write may be a moment away.
      const isAvailable = this.#policy.maxWaitMs === 0 && readyMs === nowMs && !this.#isStoreFailing;
      if (isAvailable || readyMs < this.#waitEndMs(waiter)) {
        if (slot) runsAhead.add(slot);
        continue;
      }
      this.#waiters.delete(waiter);
      waiter.fail(this.#exhaustedError(this.#explainLateness(waiter), readyMs - nowMs));
    }
  }

  #explainLateness(waiter: Waiter): string {
    if (this.#waitEndMs(waiter) === waiter.deadlineMs) return "no capacity will be available before the run's timeout";
    const { maxWaitMs } = this.#policy;
    const value = maxWaitMs === undefined ? `${defaultMaxWaitMs} ms by default` : `${maxWaitMs} ms`;
    return `no capacity will be available within its maxWaitMs (${value}). Raise maxWaitMs to let a longer backlog wait`;
  }

  #exhaustedError(why: string, retryMs: number): AgentmaticError {
    const { name } = this.#policy;
    const retryAfterMs = Math.max(1, Math.ceil(retryMs));
    return new AgentmaticError("ResourceExhausted", `limit "${name}": ${why}`, {
      retryAfterMs,
      details: { limit: name },
    });
  }

  async #pause(delayMs: number): Promise<void> {
    const { clock, timers } = this.#ports;
    const endMs = clock.monotonicMs() + delayMs;
    this.#isPaused = true;
    for (let leftMs = delayMs; leftMs > 0 && this.#waiters.size > 0; leftMs = endMs - clock.monotonicMs()) {
      for (const { heartbeat } of this.#waiters) heartbeat?.();
      this.#rejectLateWaiters(clock.monotonicMs());
      for (const { onWait } of this.#waiters) onWait?.();
      // Round up, because the clock may not advance during a sub-millisecond sleep.
      await sleep(timers, Math.ceil(Math.min(leftMs, heartbeatMs)));
    }
    this.#isPaused = false;
  }
}

function readStored(found: StoredDocument | undefined): Stored {
  if (!found) return {};
  const stored = readDocument(found) as Stored & { readonly format: number };
  if (stored.format === format) return stored;
  const text = `Rate limit document ${found.key} has format ${stored.format}, but this version reads format ${format}. Upgrade agentmatic.`;
  throw new AgentmaticError("FailedPrecondition", text);
}
