/**
 * Updates run ownership in etcd by compare-and-swap. Updates that arrive during a transaction are batched into the next
 * one.
 */
import { AgentmaticError } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import type { EtcdChange, EtcdChangeResult } from "../../src/server/rpc/etcd-client.ts";
import { createLruCache, type LruCache } from "../../src/util/create-lru-cache.ts";
import type { FailoverClient } from "./failover-client.ts";
import type { KeyLayout } from "./key-layout.ts";
import type { LeaseMembership } from "./lease-membership.ts";
import { epochOf, type OwnedRun, runFromEntry, runToText } from "./value-codec.ts";

/** etcd allows 128 operations per transaction (`--max-txn-ops`), and nested operations count toward that limit. */
const maxBatchSize = 100;
const maxQueuedUpdates = 10_000;
/** The minimum timeout of a transaction, so that an update close to its deadline can still succeed. */
const minTimeoutMs = 250;
/** The cache size. Updating a cached run takes one round trip instead of two. */
const maxCachedRuns = 50_000;

/**
 * Computes a run's next value: null deletes it, and returning the argument leaves it unchanged. The function is called
 * again after a conflict or a transaction with an unknown outcome.
 */
export type RunUpdater = (found: OwnedRun | undefined) => OwnedRun | null | undefined;

interface PendingUpdate {
  readonly runId: string;
  readonly decide: RunUpdater;
  readonly deadlineMs: number;
  readonly resolve: (after: OwnedRun | undefined) => void;
  readonly reject: (error: AgentmaticError) => void;
}

interface CachedRun {
  readonly revision: number;
  readonly run: OwnedRun | undefined;
}

interface PlannedChange {
  readonly change: EtcdChange;
  /** The position of the change in its transaction. */
  readonly position: number;
  readonly after: OwnedRun | undefined;
}

const absent: CachedRun = { revision: 0, run: undefined };

export interface OwnershipWriterOptions {
  readonly servers: FailoverClient;
  readonly keys: KeyLayout;
  readonly membership: LeaseMembership;
  readonly timeoutMs: number;
  readonly ports: Ports;
}

export class OwnershipWriter {
  readonly #options: OwnershipWriterOptions;
  readonly #cache: LruCache<CachedRun> = createLruCache(maxCachedRuns);
  #queue: PendingUpdate[] = [];
  #busy = false;
  #closed: AgentmaticError | undefined;

  constructor(options: OwnershipWriterOptions) {
    this.#options = options;
  }

  /**
   * Updates a run and returns its new value. Throws `Unavailable` if etcd does not respond in time, and
   * `ResourceExhausted` if the queue is full.
   */
  update(runId: string, decide: RunUpdater): Promise<OwnedRun | undefined> {
    if (this.#closed) return Promise.reject(this.#closed);
    if (this.#queue.length >= maxQueuedUpdates) {
      const text = `The etcd write queue is full (${maxQueuedUpdates} pending run updates). Retry later and check the health of etcd.`;
      return Promise.reject(new AgentmaticError("ResourceExhausted", text, { retryAfterMs: 1_000 }));
    }
    const deadlineMs = this.#options.ports.clock.monotonicMs() + this.#options.timeoutMs;
    return new Promise((resolve, reject) => {
      this.#queue.push({ runId, decide, deadlineMs, resolve, reject });
      if (!this.#busy) void this.#drainQueue();
    });
  }

  /** Rejects queued updates now, and in-flight updates when their transaction returns. */
  close(): void {
    this.#closed = new AgentmaticError(
      "Unavailable",
      "Cannot update run ownership: this process has left the cluster.",
    );
    for (const { reject } of this.#queue.splice(0)) reject(this.#closed);
  }

  async #drainQueue(): Promise<void> {
    this.#busy = true;
    // Yield once, so that updates made in the same tick share the first transaction.
    await undefined;
    for (let batch = this.#takeBatch(); batch.length > 0; batch = this.#takeBatch()) {
      try {
        const retries = await this.#send(batch);
        if (this.#closed) throw this.#closed;
        // Retries go to the front of the queue to preserve order.
        this.#queue.unshift(...retries);
      } catch (thrown) {
        this.#retryOrReject(batch, AgentmaticError.from(thrown));
      }
    }
    this.#busy = false;
  }

  /** Takes at most one update per run, because a later update depends on the result of the earlier one. */
  #takeBatch(): readonly PendingUpdate[] {
    const batch = new Map<string, PendingUpdate>();
    const later: PendingUpdate[] = [];
    let index = 0;
    for (; index < this.#queue.length && batch.size < maxBatchSize; index++) {
      const update = this.#queue[index]!;
      if (batch.has(update.runId)) later.push(update);
      else batch.set(update.runId, update);
    }
    this.#queue = [...later, ...this.#queue.slice(index)];
    return [...batch.values()];
  }

  /** Sends one transaction and returns the updates that must be retried. */
  async #send(batch: readonly PendingUpdate[]): Promise<readonly PendingUpdate[]> {
    const { servers, membership, ports } = this.#options;
    const plans = batch.map(({ runId, decide }, position) => this.#plan(runId, decide, position));
    const changes = plans.map(({ change }) => change);
    const remainingMs = Math.min(...batch.map(({ deadlineMs }) => deadlineMs)) - ports.clock.monotonicMs();
    const response = await servers.request(Math.max(remainingMs, minTimeoutMs), (client, signal) =>
      client.transact(changes, membership.guard, signal),
    );
    if (!response.changes) {
      await membership.rejoin();
      return batch;
    }
    return batch.filter(
      (update, position) => !this.#settle(update, plans[position]!, response.changes![position]!, response.revision),
    );
  }

  #plan(runId: string, decide: RunUpdater, position: number): PlannedChange {
    const { revision, run } = this.#cache.get(runId) ?? absent;
    const next = decide(run) ?? undefined;
    const key = this.#options.keys.run(runId);
    if (next === run) return { change: { key, revision, value: undefined }, position, after: run };
    return { change: { key, revision, value: next ? runToText(next, position) : null }, position, after: next };
  }

  /** Resolves an update from its result. Returns false if it conflicted and must be retried on the current value. */
  #settle(
    update: PendingUpdate,
    { change, position, after }: PlannedChange,
    outcome: EtcdChangeResult,
    revision: number,
  ): boolean {
    const { runId, decide, resolve } = update;
    if (outcome.applied) {
      const run = after && withEpoch(after, epochOf(revision, position));
      this.#updateCache(runId, { revision: change.value === undefined ? change.revision : revision, run });
      resolve(run);
      return true;
    }
    const run = outcome.found && runFromEntry(outcome.found);
    this.#updateCache(runId, { revision: outcome.found?.revision ?? 0, run });
    if ((decide(run) ?? undefined) !== run) return false;
    resolve(run);
    return true;
  }

  #retryOrReject(batch: readonly PendingUpdate[], error: AgentmaticError): void {
    const nowMs = this.#options.ports.clock.monotonicMs();
    const canRetry = (update: PendingUpdate) =>
      !this.#closed && error.code === "Unavailable" && update.deadlineMs > nowMs;
    this.#queue.unshift(...batch.filter(canRetry));
    for (const update of batch) if (!canRetry(update)) update.reject(error);
  }

  #updateCache(runId: string, cached: CachedRun): void {
    if (cached.run) this.#cache.set(runId, cached);
    else this.#cache.delete(runId);
  }
}

function withEpoch({ by, assigned }: OwnedRun, fresh: number): OwnedRun {
  return { by, assigned: assigned && { ...assigned, epoch: assigned.epoch ?? fresh } };
}
