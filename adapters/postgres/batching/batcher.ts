/**
 * Group commit. Entries that arrive in the same event-loop turn, or while all statement slots are busy, are sent in one
 * statement. Entries of one thread keep their order, and an entry that the server rejects does not fail the others.
 */
import { AgentmaticError } from "../../../src/errors.ts";
import { yieldToIo } from "../../host/server/yield-to-io.ts";

/** Returned by `send` for an entry that must be sent again in a later statement. */
export const again: unique symbol = Symbol("again");
const maxResends = 64;

export interface BatchOptions<Entry, Result> {
  /** The maximum number of statements in flight. */
  concurrency(): number;
  readonly maxEntries: number;
  /** A batch ends with the entry that exceeds this size, so a single large entry is still sent. */
  readonly maxBytes: number;
  /** The maximum number of waiting entries, not counting those in flight. */
  readonly maxQueued: number;
  /** Entries of one thread are sent in order, and never in two concurrent statements. */
  threadId(entry: Entry): string;
  bytes(entry: Entry): number;
  /** Whether two entries of the same thread may share a statement. */
  canCombine(earlier: Entry, later: Entry): boolean;
  /** Returns one result or error per entry. Throws if the whole statement failed. */
  send(entries: readonly Entry[]): Promise<readonly (Result | AgentmaticError | typeof again)[]>;
  /** Whether only some entries may have caused the statement's error, so that splitting the batch can help. */
  shouldSplit(thrown: unknown): boolean;
  /** Finds the threads that may have caused the error, because bisecting costs one timeout per round. Must not throw. */
  findSuspects?(threadIds: readonly string[], thrown: unknown): Promise<ReadonlySet<string>>;
  /** Converts an entry's error to a result. Without it, the entry's promise is rejected. */
  errorResult?(thrown: unknown): Result;
}

interface Pending<Entry, Result> {
  readonly entry: Entry;
  readonly threadId: string;
  readonly resolve: (result: Result) => void;
  readonly reject: (thrown: unknown) => void;
  resends: number;
}

export class Batcher<Entry, Result> {
  readonly #options: BatchOptions<Entry, Result>;
  /** Waiting entries by thread. An empty queue stays here while its thread has entries in flight. */
  readonly #queues: Map<string, Pending<Entry, Result>[]> = new Map();
  /** Threads with waiting entries and none in flight, oldest first. */
  readonly #ready: string[] = [];
  #queued = 0;
  #inFlight = 0;
  #flushScheduled = false;

  constructor(options: BatchOptions<Entry, Result>) {
    this.#options = options;
  }

  /** Queues an entry and resolves with its result. Fails with `ResourceExhausted` if the queue is full. */
  add(entry: Entry): Promise<Result> {
    return new Promise((resolve, reject) => {
      const { maxQueued } = this.#options;
      const threadId = this.#options.threadId(entry);
      const pending = { entry, threadId, resolve, reject, resends: 0 };
      if (this.#queued >= maxQueued) {
        const message = `The Postgres write queue is full (${maxQueued} entries). Retry later.`;
        this.#fail(pending, new AgentmaticError("ResourceExhausted", message, { retryAfterMs: 100 }));
        return;
      }
      const queue = this.#queues.get(threadId);
      if (queue) queue.push(pending);
      else {
        this.#queues.set(threadId, [pending]);
        this.#ready.push(threadId);
      }
      this.#queued++;
      this.#scheduleFlush();
    });
  }

  /** Waits one event-loop turn, so that runs whose writes completed together can share their next statement too. */
  #scheduleFlush(): void {
    if (this.#flushScheduled || this.#ready.length === 0) return;
    this.#flushScheduled = true;
    void yieldToIo().then(() => {
      this.#flushScheduled = false;
      while (this.#inFlight < this.#options.concurrency() && this.#ready.length > 0) void this.#sendNextBatch();
    });
  }

  async #sendNextBatch(): Promise<void> {
    const batch = this.#takeBatch();
    this.#inFlight++;
    const resend = await this.#send(batch);
    this.#inFlight--;
    for (const pending of resend.reverse()) this.#queues.get(pending.threadId)!.unshift(pending);
    this.#queued += resend.length;
    for (const threadId of new Set(batch.map((pending) => pending.threadId))) {
      if (this.#queues.get(threadId)!.length > 0) this.#ready.push(threadId);
      else this.#queues.delete(threadId);
    }
    this.#scheduleFlush();
  }

  #takeBatch(): Pending<Entry, Result>[] {
    const { maxEntries, maxBytes } = this.#options;
    const batch: Pending<Entry, Result>[] = [];
    let bytes = 0;
    const hasRoom = () => batch.length < maxEntries && bytes <= maxBytes;
    while (this.#ready.length > 0 && hasRoom()) {
      const queue = this.#queues.get(this.#ready.shift()!)!;
      const first = queue[0]!.entry;
      do {
        const next = queue.shift()!;
        batch.push(next);
        bytes += this.#options.bytes(next.entry);
      } while (queue[0] && hasRoom() && this.#options.canCombine(first, queue[0].entry));
    }
    this.#queued -= batch.length;
    return batch;
  }

  /** Settles the entries and returns those that must be sent again. Never throws. */
  async #send(batch: readonly Pending<Entry, Result>[]): Promise<Pending<Entry, Result>[]> {
    try {
      const results = await this.#options.send(batch.map(({ entry }) => entry));
      return batch.filter((pending, index) => !this.#settle(pending, results[index]!));
    } catch (thrown) {
      if (batch.length > 1 && this.#options.shouldSplit(thrown)) return await this.#isolateFailure(batch, thrown);
      for (const pending of batch) this.#fail(pending, thrown);
      return [];
    }
  }

  async #isolateFailure(batch: readonly Pending<Entry, Result>[], thrown: unknown): Promise<Pending<Entry, Result>[]> {
    const threadIds = batch.map(({ threadId }) => threadId);
    const suspectIds = await this.#options.findSuspects?.(threadIds, thrown);
    const suspects = batch.filter(({ threadId }) => suspectIds?.has(threadId));
    const others = batch.filter(({ threadId }) => !suspectIds?.has(threadId));
    if (suspects.length === 1) {
      this.#fail(suspects[0]!, thrown);
      return await this.#send(others);
    }
    // Multiple suspects are retried: some may be locked only by another statement that waits for the same row.
    const half = batch.length >> 1;
    const [first, second] =
      suspects.length > 0 && others.length > 0 ? [others, suspects] : [batch.slice(0, half), batch.slice(half)];
    return [...(await this.#send(first)), ...(await this.#send(second))];
  }

  /** Returns false if the entry must be sent again. */
  #settle(pending: Pending<Entry, Result>, result: Result | AgentmaticError | typeof again): boolean {
    if (result instanceof AgentmaticError) this.#fail(pending, result);
    else if (result !== again) pending.resolve(result);
    else if (++pending.resends <= maxResends) return false;
    else {
      const message = `Could not write thread ${pending.threadId}: it changed concurrently ${maxResends} times. Retry later.`;
      this.#fail(pending, new AgentmaticError("Unavailable", message));
    }
    return true;
  }

  #fail({ resolve, reject }: Pending<Entry, Result>, thrown: unknown): void {
    const { errorResult } = this.#options;
    if (errorResult) resolve(errorResult(thrown));
    else reject(thrown);
  }
}
