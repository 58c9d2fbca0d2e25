/**
 * Fires documents whose keys sort by due time. It reads only the due ones and the next, and keeps none of the later ones in
 * memory. Any number of processes may poll one store, so firing must be idempotent.
 */
import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { Poller } from "../../../util/concurrency/poller.ts";
import type { DocumentKey } from "../collections.ts";
import { type ZonedDocuments, zoneStores } from "../document-index.ts";
import type { DocumentStore, StoredDocument } from "../document-store-interface.ts";
import { dueTimeOf } from "../timer-documents.ts";

/** Whether to delete the entry, fire it again with backoff, after a whole interval, or at a given time. */
export type FireOutcome = "done" | "retry" | "keep" | { readonly atMs: number };

export interface DueTimePollerOptions {
  readonly documents: ZonedDocuments;
  readonly keyPrefix: DocumentKey;
  readonly ports: Ports;
  /** Entries that other processes write are noticed within this interval. */
  readonly intervalMs: number;
  /** What is polled, as in "timers". Appears in warnings. */
  readonly subject: string;
  readonly fire: (entry: StoredDocument) => Promise<FireOutcome>;
  /** Resolves with false if nothing can be due in this store, which saves the query. */
  readonly beforePoll?: (store: DocumentStore) => Promise<boolean>;
}

/** Entries that are due within this time of each other share a poll. */
const minPollDelayMs = 25;
const minRetryMs = 200;
/** Every poll reads a page, even if none of it is due. It is also the number of entries that are fired concurrently. */
const pageSize = 32;
const maxTrackedRetries = 10_000;

export class DueTimePoller {
  readonly #options: DueTimePollerOptions;
  readonly #poller: Poller;
  /** When each entry that was kept in the last poll may fire again, by key. */
  #retryAtMs: ReadonlyMap<string, number> = new Map();
  #closed = false;

  constructor(options: DueTimePollerOptions) {
    this.#options = options;
    this.#poller = new Poller({ ...options, poll: () => this.#poll() });
  }

  start(delayMs?: number): void {
    this.#poller.start(delayMs);
  }

  /** Call this after an entry was stored. */
  pollNow(): void {
    this.#poller.pollNow();
  }

  close(): Promise<void> {
    this.#closed = true;
    return this.#poller.close();
  }

  async #poll(): Promise<number> {
    const { documents, ports } = this.#options;
    if (ports.clock.sync) await ports.clock.sync();
    const retries = new Map<string, number>();
    // Keys sort by time only within a zone, and an unreachable zone must not delay the others.
    const nextMs = await Promise.all(zoneStores(documents).map((store) => this.#pollStore(store, retries)));
    this.#retryAtMs = retries;
    return Math.max(minPollDelayMs, Math.min(...nextMs, ...retries.values()) - ports.clock.wallMs());
  }

  /** Fires the store's due entries, and returns when the next one is due. */
  async #pollStore(store: DocumentStore, retries: Map<string, number>): Promise<number> {
    const { keyPrefix, ports, intervalMs, subject, beforePoll } = this.#options;
    const prefix = keyPrefix.slice(0, keyPrefix.indexOf("/") + 1);
    // A fixed cutoff ends the poll even if entries keep becoming due, so that kept entries get their retry.
    const cutoffMs = ports.clock.wallMs();
    try {
      if (beforePoll && !(await beforePoll(store))) return Number.POSITIVE_INFINITY;
      for (let after: string = keyPrefix; !this.#closed; ) {
        const listed = await store.listDocuments({ prefix, within: keyPrefix, after, limit: pageSize, strict: false });
        const page = listed.filter(({ key }) => key.startsWith(keyPrefix));
        const due = page.filter(({ key }) => dueTimeOf(key) <= cutoffMs);
        await Promise.all(due.map((entry) => this.#fireOrPostpone(store, entry, cutoffMs, retries)));
        const next = page.find(({ key }) => dueTimeOf(key) > cutoffMs);
        if (next) return dueTimeOf(next.key);
        if (page.length < pageSize) break;
        after = page.at(-1)!.key;
      }
    } catch (thrown) {
      this.#warn(`Failed to poll for ${subject}; will retry`, thrown);
      retries.set(keyPrefix, cutoffMs + intervalMs);
    }
    return Number.POSITIVE_INFINITY;
  }

  async #fireOrPostpone(
    store: DocumentStore,
    entry: StoredDocument,
    nowMs: number,
    retries: Map<string, number>,
  ): Promise<void> {
    let retryAtMs = this.#retryAtMs.get(entry.key) ?? nowMs;
    if (retryAtMs <= nowMs) {
      const { intervalMs } = this.#options;
      const outcome = await this.#fire(store, entry);
      if (outcome === "done") return;
      // Waiting as long as the entry is overdue backs off exponentially.
      const backoffMs = Math.min(intervalMs, Math.max(minRetryMs, nowMs - dueTimeOf(entry.key)));
      retryAtMs = typeof outcome === "object" ? outcome.atMs : nowMs + (outcome === "retry" ? backoffMs : intervalMs);
    }
    if (retries.size < maxTrackedRetries) retries.set(entry.key, retryAtMs);
  }

  /** Deletes the entry only after firing it, so that it fires again after a crash. */
  async #fire(store: DocumentStore, entry: StoredDocument): Promise<FireOutcome> {
    try {
      const outcome = await this.#options.fire(entry);
      if (outcome === "done") await store.deleteDocument(entry.key, entry.version);
      return outcome;
    } catch (thrown) {
      this.#warn(`Failed to process one of the due ${this.#options.subject}; will retry`, thrown);
      return "retry";
    }
  }

  #warn(message: string, thrown: unknown): void {
    const { code } = AgentmaticError.from(thrown);
    // Work outside this process's region is left to a process inside it.
    if (!this.#closed && code !== "ResidencyViolation") this.#options.ports.logger.log("warn", message, { code });
  }
}
