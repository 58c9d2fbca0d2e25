/** The feeds in one process. They share a memory budget, and each outlives its last reader for a while. */

import { AgentmaticError } from "../../errors.ts";
import { shutdownError } from "../../run/errors/shutdown-error.ts";
import type { SubscriptionOptions } from "../../run/events/delivery-options.ts";
import { type EventKind, hasProvisionalKind } from "../../run/events/run-event.ts";
import { readSettings } from "../../run/request/run-settings.ts";
import { isRepeatedAttempt, type RunRecord } from "../../run/run-record.ts";
import type { RunHandle, RunRequest } from "../../run/runner-interface.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import type { Cursor } from "./cursor.ts";
import type { FeedEvent } from "./feed-reader.ts";
import { type FeedOptions, type FeedRun, type FeedSource, feedDelivery, maxReaderWaitMs, RunFeed } from "./run-feed.ts";

const defaultLingerMs = 30_000;
/** A feed with a larger result is not kept once it has been read, or each turn of a long thread would leave a copy. */
const maxLingeringResultBytes = 128 * 1024;
const maxTotalBytes = 128 * 1024 * 1024;
/** The limit on one run's buffered events, which is at least 20,000 tokens. */
const maxFeedBytes = 16 * 1024 * 1024;
/** Each feed's limit while connected readers alone exceed the total. */
const reducedFeedBytes = 64 * 1024;
/** Eviction visits every feed, so it runs at most once per this many bytes of growth. */
const evictionStepBytes = 1024 * 1024;

export interface ReadOptions<Event> {
  readonly kinds: readonly EventKind[];
  readonly cursor: Cursor;
  /** True for an application's stream, which applies backpressure. A browser must not stall a run. */
  readonly setsPace: boolean;
  readonly delivery?: SubscriptionOptions;
  /** Returns undefined to skip the event. */
  convert(event: FeedEvent): Event | undefined;
  /** Joins the events that are ready together. */
  readonly combine?: ((events: Event[]) => Event) | undefined;
}

interface Entry {
  readonly runId: string;
  readonly kinds: readonly EventKind[];
  readonly feed: RunFeed;
  /** The attempt for which the feed was created. */
  readonly attempt: number | undefined;
  /** The feed's share of the total. */
  countedBytes: number;
  /** True until a run that was submitted with `events` ends: its reader may join at any point. */
  recording: boolean;
  cancelExpiry?: () => void;
}

interface Interest {
  readonly kinds: readonly EventKind[];
  readonly delivery?: SubscriptionOptions | undefined;
}

export class FeedRegistry {
  readonly #source: FeedSource;
  readonly #lingerMs: number;
  /** Least recently used first. */
  readonly #entries: Set<Entry> = new Set();
  readonly #byRun: Map<string, readonly Entry[]> = new Map();
  /** By thread ID, the readers that await a wake-up. */
  readonly #interests: Map<string, Set<Interest>> = new Map();
  #totalBytes = 0;
  #bytesSinceEviction = 0;
  #closed = false;

  /** `lingerMs` is how long a feed without readers is kept. */
  constructor(source: FeedSource, lingerMs: number = defaultLingerMs) {
    this.#lingerMs = lingerMs;
    this.#source = source;
  }

  /**
   * Yields the events after `cursor` and returns the run's end, or undefined on disconnect. Throws `Unavailable` on
   * shutdown.
   */
  async *read<Event>(
    run: FeedRun,
    { kinds, cursor, setsPace, delivery, convert, combine }: ReadOptions<Event>,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<Event, RunEnd | undefined> {
    const entry = this.#find(run, kinds) ?? this.#create(run, kinds, { delivery });
    entry.cancelExpiry?.();
    try {
      const waitBudgetMs = setsPace ? Number.POSITIVE_INFINITY : maxReaderWaitMs;
      for await (const batch of entry.feed.read(
        { kinds, cursor, waitBudgetMs, mergeTokens: delivery?.mergeTokens, packedTokens: delivery?.packedTokens },
        signal,
      )) {
        if (signal?.aborted) break;
        const events = batch.map(convert).filter((event) => event !== undefined);
        for (const event of combine && events.length > 1 ? [combine(events)] : events) {
          yield event;
          if (signal?.aborted) break;
        }
      }
      if (AgentmaticError.is(signal?.reason, "Unavailable")) throw signal?.reason;
      if (signal?.aborted) return undefined;
      const end = await entry.feed.end;
      if (entry.feed.idle && entry.feed.resultBytes > maxLingeringResultBytes) this.#remove(entry);
      return end;
    } finally {
      this.#release(entry);
    }
  }

  /** Records the events of a run that was just accepted, for readers that join later. Set `packedTokens` if they all do. */
  record(
    run: FeedRun,
    { events: kinds, mergeTokens }: Pick<RunRequest, "events" | "mergeTokens">,
    { events, end }: RunHandle,
    { packedTokens }: SubscriptionOptions = {},
  ): void {
    this.#account(this.#create(run, kinds, { handle: { events, end }, delivery: { mergeTokens, packedTokens } }));
  }

  /** Makes `onWoken` record these kinds for a reader that awaits a wake-up on the thread. Returns a function that ends this. */
  expectWakeUps(threadId: string, kinds: readonly EventKind[], delivery: SubscriptionOptions): () => void {
    const interest = { kinds, delivery };
    const interests = this.#interests.get(threadId) ?? new Set();
    this.#interests.set(threadId, interests.add(interest));
    return () => {
      if (interests.delete(interest) && interests.size === 0) this.#interests.delete(threadId);
    };
  }

  /** Records the events of a run that has just woken, if anyone may read them. Call it before the attempt is placed. */
  onWoken(record: RunRecord): void {
    const { runId, threadId, streams = [] } = record.spec;
    const interests = [...(this.#interests.get(threadId) ?? [])];
    // Every submitted run streams `custom` events, which its watchers read without a feed.
    if (interests.length === 0 && streams.some((kind) => kind !== "custom"))
      interests.push({ kinds: [...streams, "updates"] });
    if (interests.length === 0 || this.#closed) return;
    const run = toFeedRun(record);
    for (const { kinds, delivery } of interests) {
      const isRecorded = (entry: Entry) => entry.attempt === run.attempt && canShare(kinds, entry.kinds);
      if (kinds.length === 0 || this.#byRun.get(runId)?.some(isRecorded)) continue;
      const handle = this.#source.join(runId, kinds, record.headSeq, { ...delivery, ...feedDelivery });
      this.#account(this.#create(run, kinds, { handle, delivery }));
    }
  }

  /** Returns the latest attempt whose result a feed has, or 0. */
  endedAttempt(runId: string): number {
    return Math.max(0, ...(this.#byRun.get(runId) ?? []).map(({ feed }) => feed.endedAttempt ?? 0));
  }

  /** Drops the feeds that have the run's result, once the store has turned out to have lost it. */
  discardResult(runId: string): void {
    for (const entry of this.#byRun.get(runId) ?? []) if (entry.feed.hasResult) this.#remove(entry);
  }

  close(): void {
    this.#closed = true;
    for (const entry of this.#entries) this.#remove(entry);
  }

  /** Prefers the oldest feed, so that a reader passes through the run's attempts in order. */
  #find(run: FeedRun, wanted: readonly EventKind[]): Entry | undefined {
    return this.#byRun.get(run.runId)?.find(({ kinds, feed }) => feed.serves(run) && canShare(wanted, kinds));
  }

  #create(run: FeedRun, kinds: readonly EventKind[], origin: Pick<FeedOptions, "handle" | "delivery">): Entry {
    if (this.#closed) throw shutdownError("The runs service is shutting down. Retry on another coordinator.");
    const { runId, subgraphs = false } = run;
    const feed = new RunFeed({
      source: this.#source,
      run,
      kinds,
      subgraphs,
      ...origin,
      maxBytes: () => (this.#totalBytes > maxTotalBytes ? reducedFeedBytes : maxFeedBytes),
      onGrowth: () => this.#account(entry),
    });
    const entry: Entry = {
      runId,
      kinds,
      feed,
      attempt: run.attempt,
      countedBytes: 0,
      recording: origin.handle !== undefined,
    };
    this.#entries.add(entry);
    this.#byRun.set(runId, [...(this.#byRun.get(runId) ?? []), entry]);
    feed.end.then(
      () => {
        entry.recording = false;
        this.#release(entry);
      },
      // A failed feed gets no more events, so a returning reader needs a new one.
      () => this.#remove(entry),
    );
    return entry;
  }

  /** Starts the expiry of a feed that has no readers. */
  #release(entry: Entry): void {
    if (!entry.feed.idle || !this.#entries.delete(entry)) return;
    this.#entries.add(entry);
    entry.cancelExpiry?.();
    if (!entry.recording)
      entry.cancelExpiry = this.#source.ports.timers.after(this.#lingerMs, () => this.#remove(entry));
    this.#account(entry);
  }

  #account(entry: Entry): void {
    if (!this.#entries.has(entry)) return;
    this.#bytesSinceEviction += Math.max(0, entry.feed.bytes - entry.countedBytes);
    this.#recount(entry);
    if (this.#totalBytes > maxTotalBytes && this.#bytesSinceEviction >= evictionStepBytes) this.#evict();
  }

  #recount(entry: Entry): void {
    const { bytes } = entry.feed;
    this.#totalBytes += bytes - entry.countedBytes;
    entry.countedBytes = bytes;
  }

  /** Frees what is least likely to be missed: feeds whose readers left, then delivered events, then unread feeds. */
  #evict(): void {
    this.#bytesSinceEviction = 0;
    for (const entry of this.#whileOverBudget()) if (entry.feed.idle && !entry.feed.awaitsReader) this.#remove(entry);
    for (const entry of this.#whileOverBudget()) {
      entry.feed.dropDelivered();
      this.#recount(entry);
    }
    for (const entry of this.#whileOverBudget()) if (entry.feed.idle) this.#remove(entry);
  }

  *#whileOverBudget(): Generator<Entry, void> {
    for (const entry of this.#entries) {
      if (this.#totalBytes <= maxTotalBytes - evictionStepBytes) return;
      yield entry;
    }
  }

  #remove(entry: Entry): void {
    if (!this.#entries.delete(entry)) return;
    entry.cancelExpiry?.();
    entry.feed.close();
    this.#totalBytes -= entry.countedBytes;
    const others = this.#byRun.get(entry.runId)!.filter((other) => other !== entry);
    if (others.length > 0) this.#byRun.set(entry.runId, others);
    else this.#byRun.delete(entry.runId);
  }
}

export function toFeedRun({ spec, state, headSeq }: RunRecord): FeedRun {
  const { runId, threadId, createdAtMs, inputHash, settings } = spec;
  const { subgraphs = false } = settings ? readSettings(decodeValue(settings)) : {};
  const run = { runId, threadId, createdAtMs, inputHash, subgraphs };
  if (!state.woken) return run;
  const isUnclaimed = state.status === "queued" && !isRepeatedAttempt(state);
  return { ...run, attempt: state.woken.attempt, wokenSeq: isUnclaimed ? headSeq : (state.claimSeq ?? 0) };
}

/** A reader of tokens also shares a feed with more kinds, which may have tokens that the worker has dropped. */
function canShare(wanted: readonly EventKind[], recorded: readonly EventKind[]): boolean {
  return isSubset(wanted, recorded) && (hasProvisionalKind(wanted) || isSubset(recorded, wanted));
}

function isSubset(some: readonly EventKind[], all: readonly EventKind[]): boolean {
  return some.every((kind) => all.includes(kind));
}
