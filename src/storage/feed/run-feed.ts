/**
 * Buffers a run's events until its next pause or its end, for the readers in one process. A reader that falls behind the buffer gets
 * committed events from the store, and a `gap` event in place of the others.
 */

import type { Ports } from "../../ports.ts";
import { shutdownError } from "../../run/errors/shutdown-error.ts";
import type { SubscriptionOptions } from "../../run/events/delivery-options.ts";
import { unpackTokens } from "../../run/events/packed-model-tokens.ts";
import type { EventKind, NoticeKind, RunEvent } from "../../run/events/run-event.ts";
import type { RunSpec } from "../../run/run-record.ts";
import type { RunHandle, Runner } from "../../run/runner-interface.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { raceAbort } from "../../util/concurrency/race-abort.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { type Cursor, PositionCounter, writeCursor } from "./cursor.ts";
import { type FeedEvent, FeedReader, type TokenDelivery } from "./feed-reader.ts";
import { createNotice } from "./notices.ts";
import { rebuildEventsFromCheckpoints } from "./rebuild-events-from-checkpoints.ts";
import { ReplayBuffer, retainedBytes } from "./replay-buffer.ts";

/** Estimated size of a feed without its events and its run's result. */
const feedOverheadBytes = 8 * 1024;
/** How far a run may get ahead of a reader that sets its pace. */
const maxLeadBytes = 768 * 1024;
/** The total time that a run waits for a slow reader before dropping events it has not read. */
export const maxReaderWaitMs = 1_000;
/** How often a reader with no wait limit is rechecked. */
const recheckIntervalMs = 60_000;

/** How a feed subscribes to a run. */
export const feedDelivery: SubscriptionOptions = { earlyUpdates: true, packedTokens: true };

/** Where feeds get their events: a coordinator, or any other runner together with its store. */
export interface FeedSource extends Required<Pick<Runner, "join">> {
  readonly saver: Saver;
  readonly ports: Ports;
}

/** `createdAtMs` and `inputHash` tell apart runs that reuse an ID. */
export interface FeedRun
  extends Pick<RunSpec, "runId" | "threadId">,
    Partial<Pick<RunSpec, "createdAtMs" | "inputHash">> {
  readonly subgraphs?: boolean;
  /** A feed that has ended before this attempt does not serve the reader. Default: 1. */
  readonly attempt?: number;
  /** The thread's commit number at the run's latest wake-up. No worker replays the provisional events before it. */
  readonly wokenSeq?: number;
  /** Rejects a whole spec, whose input would stay in memory while the run is queued. Use `toFeedRun`. */
  readonly input?: never;
}

type RecordedHandle = Pick<RunHandle, "events" | "end">;

export interface FeedOptions {
  readonly source: FeedSource;
  readonly run: FeedRun;
  readonly kinds: readonly EventKind[];
  readonly subgraphs: boolean;
  /** Set for a run that has just been accepted or woken, so that the feed has its events from there. */
  readonly handle?: RecordedHandle | Promise<RecordedHandle>;
  /** Applies to the subscription that the feed makes if it has no `handle`, and is the readers' default. */
  readonly delivery?: SubscriptionOptions | undefined;
  /** The buffer's current limit. The newest event is buffered whatever its size. */
  maxBytes(): number;
  /** Called when `bytes` may have grown. */
  onGrowth(): void;
}

export interface FeedReadOptions extends TokenDelivery {
  /** All or some of the feed's kinds. */
  readonly kinds: readonly EventKind[];
  readonly cursor: Cursor;
  /** How long the run waits in total before the reader misses events. With `Infinity` the reader sets the run's pace. */
  readonly waitBudgetMs: number;
}

type Reader = Pick<FeedReader, "next" | "waitBudgetMs">;

export class RunFeed {
  readonly #options: FeedOptions;
  readonly #saver: Saver;
  readonly #id: string;
  readonly #buffer: ReplayBuffer = new ReplayBuffer();
  #resultBytes = 0;
  readonly #readers: Set<Reader> = new Set();
  /** A placeholder that retains events from the start of the run until the first reader joins. */
  #placeholderReader: Reader | undefined;
  #feedChanged: PromiseWithResolvers<void> | undefined;
  #readerAdvanced: PromiseWithResolvers<void> | undefined;
  readonly #closing = new AbortController();
  readonly #reject: (error: unknown) => void;
  #ended = false;
  #endedAttempt: number | undefined;
  /** How many events from before the subscription have yet to be buffered. Readers merge them with the stored ones. */
  #backlog = 0;
  /** True while no worker has accounted for the provisional events between the stored commits. */
  #lacksReplay = false;
  /** Resolves once the feed is subscribed and the buffer's `floorSeq` is set. */
  readonly #subscription: Promise<AsyncIterator<RunEvent>>;
  readonly end: Promise<RunEnd>;

  constructor(options: FeedOptions) {
    const { source } = options;
    this.#buffer.floorSeq = options.run.wokenSeq ?? 0;
    this.#options = options;
    this.#saver = source.saver;
    this.#id = source.ports.ids.next();
    const { promise, resolve, reject } = Promise.withResolvers<RunEnd>();
    this.end = promise;
    promise.catch(() => undefined);
    this.#reject = reject;
    const ended = Promise.withResolvers<RunEnd>();
    this.#subscription = this.#subscribe(ended.resolve, reject);
    // The result waits for the event stream, so that a stream that fails at the last moment is not reported as
    // complete.
    this.#subscription
      .then((events) => this.#bufferEvents(events))
      .then(() => ended.promise)
      .then((end) => {
        resolve(end);
        this.#endedAttempt = end.attempt;
        this.#resultBytes = (end.values?.length ?? 0) + (end.interrupts?.length ?? 0);
        options.onGrowth();
      }, reject);
  }

  /** Returns false for an attempt after the feed's end, and for a later run that reuses the ID of a deleted one. */
  serves({ createdAtMs, inputHash, attempt = 1 }: FeedRun): boolean {
    const { run } = this.#options;
    return run.createdAtMs === createdAtMs && run.inputHash === inputHash && attempt <= (this.#endedAttempt ?? attempt);
  }

  /** Estimated memory that the feed holds. */
  get bytes(): number {
    return feedOverheadBytes + this.#buffer.bytes + this.#resultBytes;
  }

  get hasResult(): boolean {
    return this.#endedAttempt !== undefined;
  }

  /** The attempt that paused or ended the run, once the feed has its result. */
  get endedAttempt(): number | undefined {
    return this.#endedAttempt;
  }

  get resultBytes(): number {
    return this.#resultBytes;
  }

  /** True if the run was submitted with `events` and no reader has joined yet. */
  get awaitsReader(): boolean {
    return this.#placeholderReader !== undefined;
  }

  /** Frees the events that every reader has received. */
  dropDelivered(): void {
    this.#buffer.dropBefore(Math.min(this.#buffer.next, ...this.#allReaders().map(({ next }) => next)));
  }

  #allReaders(): Reader[] {
    return this.#placeholderReader ? [...this.#readers, this.#placeholderReader] : [...this.#readers];
  }

  /** True if the feed has no readers. */
  get idle(): boolean {
    return this.#readers.size === 0;
  }

  /** Unsubscribes from the run. Readers get `Unavailable`, which makes them rejoin. */
  close(): void {
    // Creating the error and aborting would cost a short chat turn 2% of its CPU.
    if (this.hasResult) return;
    const text = `The event stream of run ${this.#options.run.runId} was closed. The run continues; join it again after the last event.`;
    this.#reject(shutdownError(text));
    this.#closing.abort();
    this.#finish();
  }

  async #subscribe(resolve: (end: RunEnd) => void, reject: (error: unknown) => void): Promise<AsyncIterator<RunEvent>> {
    const { source, run, kinds, handle, delivery } = this.#options;
    const { runId, threadId } = run;
    if (handle) {
      this.#placeholderReader = { next: 1, waitBudgetMs: maxReaderWaitMs };
      const { events, end } = handle instanceof Promise ? await handle : handle;
      end.then(resolve, reject);
      return events[Symbol.asyncIterator]();
    }
    const before = (await this.#saver.head(threadId))?.seq ?? 0;
    const { events, end, backlog } = await source.join(runId, kinds, before, { ...delivery, ...feedDelivery });
    end.then(resolve, reject);
    const iterator = events[Symbol.asyncIterator]();
    try {
      // Commits between the two head reads may have reached only earlier subscribers, so they are read from the store.
      this.#buffer.floorSeq = (await this.#saver.head(threadId))?.seq ?? 0;
      const count = backlog ? await backlog : 0;
      this.#backlog = count ?? 0;
      this.#lacksReplay = count === undefined;
    } catch (thrown) {
      // An unread subscription would block the run through backpressure.
      void iterator.return?.();
      throw thrown;
    }
    return iterator;
  }

  async #bufferEvents(events: AsyncIterator<RunEvent>): Promise<void> {
    const positions = new PositionCounter();
    const { mergeTokens, packedTokens } = this.#options.delivery ?? {};
    const { signal } = this.#closing;
    signal.addEventListener("abort", () => void events.return?.(), { once: true });
    if (signal.aborted) void events.return?.();
    try {
      for (let next = await events.next(); !next.done; next = await events.next()) {
        // A cursor can point into a packed event only if its tokens are numbered.
        const { value } = next;
        for (const event of value.stamp || packedTokens ? [value] : unpackTokens(value, mergeTokens)) {
          const mayBeFull =
            this.#buffer.bytes + retainedBytes(event) > Math.min(maxLeadBytes, this.#options.maxBytes());
          if (mayBeFull && this.#backlog <= 0) await this.#makeRoom(retainedBytes(event));
          this.#buffer.append(event, positions.next(event));
        }
        this.#backlog--;
        if (value.stamp) this.#lacksReplay = false;
        this.#options.onGrowth();
        this.#wake();
      }
    } finally {
      this.#finish();
    }
  }

  #finish(): void {
    this.#ended = true;
    this.#wake();
  }

  #wake(): void {
    this.#feedChanged?.resolve();
    this.#feedChanged = undefined;
  }

  #nextChange(): Promise<void> {
    this.#feedChanged ??= Promise.withResolvers();
    return this.#feedChanged.promise;
  }

  async #makeRoom(bytes: number): Promise<void> {
    const buffer = this.#buffer;
    if (buffer.bytes > maxLeadBytes) {
      await this.#waitForReaders(
        ({ next, waitBudgetMs }) => !Number.isFinite(waitBudgetMs) && buffer.bytesFrom(next) > maxLeadBytes,
      );
    }
    while (buffer.bytes > 0 && buffer.bytes + bytes > this.#options.maxBytes()) {
      const oldest = buffer.first;
      await this.#waitForReaders(({ next }) => next <= oldest);
      buffer.dropBefore(oldest + 1);
    }
  }

  /** Waits until every late reader has caught up, left or run out of time. */
  async #waitForReaders(isLate: (reader: Reader) => boolean): Promise<void> {
    const { clock, timers } = this.#options.source.ports;
    for (;;) {
      const late = this.#allReaders().filter((reader) => reader.waitBudgetMs > 0 && isLate(reader));
      if (late.length === 0 || this.#closing.signal.aborted) return;
      const sinceMs = clock.monotonicMs();
      const cancel = timers.after(Math.min(recheckIntervalMs, ...late.map((reader) => reader.waitBudgetMs)), () =>
        this.#notifyReaderAdvanced(),
      );
      this.#readerAdvanced = Promise.withResolvers();
      await this.#readerAdvanced.promise;
      cancel();
      const waitedMs = clock.monotonicMs() - sinceMs;
      for (const reader of late) reader.waitBudgetMs -= waitedMs;
    }
  }

  #notifyReaderAdvanced(): void {
    this.#readerAdvanced?.resolve();
    this.#readerAdvanced = undefined;
  }

  /** Yields batches of the events after `cursor`, each committed one once, until the feed ends or `signal` aborts. */
  async *read(
    { kinds, cursor, waitBudgetMs, packedTokens, mergeTokens = this.#options.delivery?.mergeTokens }: FeedReadOptions,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<FeedEvent[], void> {
    const reader = new FeedReader(this.#id, this.#buffer, kinds, cursor, { mergeTokens, packedTokens });
    if (!Number.isFinite(waitBudgetMs)) reader.waitBudgetMs = waitBudgetMs;
    this.#placeholderReader = undefined;
    const wake = () => this.#wake();
    signal?.addEventListener("abort", wake, { once: true });
    this.#readers.add(reader);
    try {
      // Subscribing can wait for a worker, and a server that is stopping cannot.
      await (signal ? raceAbort(signal, this.#subscription) : this.#subscription).catch((thrown: unknown) => {
        if (!signal?.aborted) throw thrown;
      });
      if (signal?.aborted) return;
      while (this.#backlog > 0 && !this.#ended && !signal?.aborted) await this.#nextChange();
      if (reader.next === 0) {
        const { position, open, early, last } = cursor;
        const { handle, run } = this.#options;
        // Without a number, this feed cannot tell which tokens followed the reader's last commit, so they start over.
        if (open && !last) yield [await this.#notice("retract", writeCursor({ position, early }))];
        else if (!last && handle && (position?.seq ?? 0) <= (run.wokenSeq ?? 0)) reader.next = 1;
      }
      yield* this.#catchUp(reader, kinds, signal);
      while (!signal?.aborted) {
        if (reader.next < this.#buffer.first) {
          yield* this.#catchUp(reader, kinds, signal);
          continue;
        }
        const hasEvent = reader.skipUnwanted();
        // A gap is sent directly before the event or the end that follows it.
        const gapId = hasEvent || (this.#ended && !this.#closing.signal.aborted) ? reader.takeGap() : undefined;
        const events =
          gapId === undefined ? hasEvent && reader.takeBatch() : [await this.#notice("gap", gapId, reader.gapAttempt)];
        this.#notifyReaderAdvanced();
        if (events) yield events;
        else if (this.#ended) break;
        else {
          reader.waitBudgetMs = waitBudgetMs;
          await this.#nextChange();
        }
      }
    } finally {
      signal?.removeEventListener("abort", wake);
      this.#readers.delete(reader);
      this.#notifyReaderAdvanced();
    }
  }

  /** Reads from the store the commits that the buffer lacks, and places the buffered tokens between them. */
  async *#catchUp(
    reader: FeedReader,
    kinds: readonly EventKind[],
    signal: AbortSignal | undefined,
  ): AsyncGenerator<FeedEvent[], void> {
    const { run, subgraphs } = this.#options;
    const range = { kinds, subgraphs, after: reader.position, upTo: this.#buffer.floorSeq };
    // The gap for dropped events follows the commits, because it can extend into the step in progress.
    let mayReportGap = !reader.skipDropped();
    for await (const { event, position } of rebuildEventsFromCheckpoints(this.#saver, run, range)) {
      while (reader.skipUnwanted(event.seq)) yield reader.takeBuffered();
      // A run's first commit is usually its input, which no token precedes.
      const endsStep = reader.position ? event.seq > reader.position.seq : event.kind === "updates";
      if (endsStep && mayReportGap) {
        mayReportGap = false;
        reader.markGapBeforeStored(this.#lacksReplay || event.seq <= (run.wokenSeq ?? 0), this.#ended);
        const gapId = reader.takeGap();
        if (gapId !== undefined) yield [await this.#notice("gap", gapId)];
      }
      if (signal?.aborted) return;
      if (!reader.skipIfSentEarly(event, position)) yield reader.takeStored(event, position);
    }
  }

  async #notice(kind: NoticeKind, id: string, knownAttempt?: number): Promise<FeedEvent> {
    const { runId } = this.#options.run;
    // The run may have been handed off since this feed began.
    const attempt = knownAttempt ?? (await this.#saver.getRun(runId))?.state.attempt ?? 1;
    return { event: createNotice(kind, runId, 0, { attempt }), id };
  }
}
