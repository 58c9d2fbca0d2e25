/**
 * A run's events at one coordinator, for those who come and go: the newest are kept for a while, tokens too, and whoever
 * is behind them gets what was committed from the store. A slow reader holds the run up for a moment and no longer.
 */

import { encodeValue } from "../checkpoint/codec.ts";
import type { Saver } from "../checkpoint/saver.ts";
import type { Coordinator } from "../coordinator/coordinator.ts";
import { AgentmaticError } from "../errors.ts";
import { eventBytes } from "../run/backlog.ts";
import type { EventKind, RunEvent } from "../run/events.ts";
import type { RunEnd } from "../run/link.ts";
import type { RunRecord } from "../run/record.ts";
import type { RunHandle } from "../run/runner.ts";
import { type Cursor, isAfter, type Position, Positions, Words, writeCursor } from "./cursor.ts";
import { storedEvents } from "./stored-events.ts";

/** Events and bytes that a feed keeps; the newest one always. */
const keptMax = 1_024;
const keptBytesMax = 1024 * 1024;
/** How long a reader who is about to miss something is waited for, in all, before it has to catch up by itself. */
export const patienceMsMax = 1_000;
/** One who is waited for without end is looked after this often. */
const lookMs = 60_000;

export interface FeedOptions {
  readonly coordinator: Coordinator;
  readonly record: RunRecord;
  readonly kinds: readonly EventKind[];
  readonly subgraphs: boolean;
  /** Of a run that was just accepted, and follows it from its beginning. */
  readonly handle?: RunHandle;
}

/** An event and what its reader hands back to go on after it; "" where it may come again. */
export interface Told {
  readonly event: RunEvent;
  readonly id: string;
}

interface Kept {
  readonly event: RunEvent;
  /** Of a committed event. */
  readonly position: Position | undefined;
}

interface Reader {
  /** The number of the event that it takes next. */
  next: number;
  /** How long the run may still wait for it, until it has caught up. */
  patienceMs: number;
  /** Provisional events below this number belong to supersteps that are over: it gets their results. */
  overBelow: number;
}

export class RunFeed {
  readonly #options: FeedOptions;
  readonly #saver: Saver;
  readonly #id: string;
  readonly #kept: Kept[] = [];
  #bytes = 0;
  /** The number of the oldest event that is kept. */
  #first = 1;
  /** Up to this commit events may be missing among those that are kept. */
  #floor = 0;
  readonly #readers: Set<Reader> = new Set();
  /** In place of the one for whom all is kept from the first word on, until it is there. */
  #expected: Reader | undefined;
  #moved: PromiseWithResolvers<void> = Promise.withResolvers();
  #taken: PromiseWithResolvers<void> = Promise.withResolvers();
  readonly #left = new AbortController();
  readonly #reject: (error: unknown) => void;
  #over = false;
  /** Resolves when the floor is known and events are being kept. */
  readonly #open: Promise<AsyncIterator<RunEvent>>;
  readonly end: Promise<RunEnd>;

  constructor(options: FeedOptions) {
    const { coordinator } = options;
    this.#options = options;
    this.#saver = coordinator.saver;
    this.#id = coordinator.ports.ids.next();
    const { promise, resolve, reject } = Promise.withResolvers<RunEnd>();
    this.end = promise;
    promise.catch(() => undefined);
    this.#reject = reject;
    const ended = Promise.withResolvers<RunEnd>();
    this.#open = this.#begin(ended.resolve, reject);
    // Events may break off right before the run's end: then that is not where readers have come to.
    this.#open
      .then((events) => this.#follow(events))
      .then(() => ended.promise)
      .then(resolve, reject);
  }

  /** Nobody is reading. */
  get idle(): boolean {
    return this.#readers.size === 0;
  }

  /** Lets go of the run; readers are told to come again. */
  close(): void {
    const text = `run ${this.#options.record.spec.runId} goes on; join it again after the last event`;
    this.#reject(new AgentmaticError("Unavailable", text));
    this.#left.abort();
    this.#finish();
  }

  async #begin(resolve: (end: RunEnd) => void, reject: (error: unknown) => void): Promise<AsyncIterator<RunEvent>> {
    const { coordinator, record, kinds, handle } = this.#options;
    const { runId, threadId } = record.spec;
    if (handle) {
      this.#expected = { next: 1, patienceMs: patienceMsMax, overBelow: 0 };
      handle.end.then(resolve, reject);
      return handle.events[Symbol.asyncIterator]();
    }
    const before = (await this.#saver.head(threadId))?.seq ?? 0;
    const { events, end } = await coordinator.join(runId, kinds, before);
    end.then(resolve, reject);
    const iterator = events[Symbol.asyncIterator]();
    try {
      // Whoever followed the run here already was told of what came between the two looks: this feed was not.
      this.#floor = (await this.#saver.head(threadId))?.seq ?? 0;
    } catch (thrown) {
      // A reader that never reads would hold the run up.
      void iterator.return?.();
      throw thrown;
    }
    return iterator;
  }

  async #follow(events: AsyncIterator<RunEvent>): Promise<void> {
    const positions = new Positions();
    const { signal } = this.#left;
    signal.addEventListener("abort", () => void events.return?.(), { once: true });
    if (signal.aborted) void events.return?.();
    try {
      for (let next = await events.next(); !next.done; next = await events.next()) {
        const event = next.value;
        const position = positions.next(event);
        await this.#makeRoom(eventBytes(event));
        this.#kept.push({ event, position });
        this.#bytes += eventBytes(event);
        this.#wake();
      }
    } finally {
      this.#finish();
    }
  }

  #finish(): void {
    this.#over = true;
    this.#wake();
  }

  #wake(): void {
    this.#moved.resolve();
    this.#moved = Promise.withResolvers();
  }

  async #makeRoom(bytes: number): Promise<void> {
    while (this.#kept.length > 0 && (this.#kept.length >= keptMax || this.#bytes + bytes > keptBytesMax)) {
      await this.#patience();
      const { event } = this.#kept.shift()!;
      this.#first++;
      this.#bytes -= eventBytes(event);
      this.#floor = Math.max(this.#floor, event.seq);
    }
  }

  /** Until everybody has the oldest event, or has been waited for long enough. */
  async #patience(): Promise<void> {
    const { clock, timers } = this.#options.coordinator.ports;
    for (;;) {
      const readers = this.#expected ? [...this.#readers, this.#expected] : [...this.#readers];
      const late = readers.filter(({ next, patienceMs }) => next <= this.#first && patienceMs > 0);
      if (late.length === 0 || this.#left.signal.aborted) return;
      const sinceMs = clock.monotonicMs();
      const cancel = timers.after(Math.min(lookMs, ...late.map((reader) => reader.patienceMs)), () => this.#took());
      await this.#taken.promise;
      cancel();
      const waitedMs = clock.monotonicMs() - sinceMs;
      for (const reader of late) reader.patienceMs -= waitedMs;
    }
  }

  #took(): void {
    this.#taken.resolve();
    this.#taken = Promise.withResolvers();
  }

  /**
   * The events after `cursor`, each committed one once; ends with the run, or with the error that broke the feed off. The
   * run waits for its reader for `patienceMs` in all; without an end, it does so from the start.
   */
  async *read(
    { position, kept, open }: Cursor,
    signal: AbortSignal | undefined,
    patienceMs: number,
  ): AsyncGenerator<Told, void> {
    const reader: Reader = {
      next: 0,
      patienceMs: patienceMs === Number.POSITIVE_INFINITY ? patienceMs : 0,
      overBelow: 0,
    };
    this.#expected = undefined;
    const wake = () => this.#wake();
    signal?.addEventListener("abort", wake, { once: true });
    this.#readers.add(reader);
    try {
      await this.#open;
      let at = position;
      const known = kept?.feed === this.#id && this.#has(kept.number);
      const words = new Words(known && open === true);
      if (known) reader.next = kept.number + 1;
      else if (open) yield await this.#void(at);
      else if (!at && this.#whole) reader.next = 1;
      while (!signal?.aborted) {
        if (reader.next < this.#first) {
          const upTo = this.#floor;
          reader.next = this.#first;
          reader.overBelow = this.#first + this.#kept.findLastIndex((one) => one.position);
          for await (const { event, position } of this.#stored(at, upTo)) {
            at = position;
            words.hear(event);
            yield { event, id: writeCursor({ position }) };
            if (signal?.aborted) return;
          }
          continue;
        }
        const next = this.#kept[reader.next - this.#first];
        if (!next) {
          if (this.#over) break;
          reader.patienceMs = patienceMs;
          await this.#moved.promise;
          continue;
        }
        const number = reader.next++;
        this.#took();
        const { event } = next;
        // What the store has given, or what belongs to a superstep that is over.
        if (next.position ? !isAfter(next.position, at) : number < reader.overBelow) continue;
        if (next.position) at = next.position;
        words.hear(event);
        const place = { position: at, kept: { feed: this.#id, number }, open: words.open };
        yield { event, id: event.durable === false ? "" : writeCursor(place) };
      }
    } finally {
      signal?.removeEventListener("abort", wake);
      this.#readers.delete(reader);
      this.#took();
    }
  }

  /** True where all that there was to hear of the run is kept. */
  get #whole(): boolean {
    return this.#options.handle !== undefined && this.#first === 1;
  }

  /** True where all that came after this event is kept. */
  #has(number: number): boolean {
    return number + 1 >= this.#first && number < this.#first + this.#kept.length;
  }

  #stored(after: Position | undefined, upTo: number) {
    const { record, kinds, subgraphs } = this.#options;
    return storedEvents(this.#saver, record, { kinds, subgraphs, after, upTo });
  }

  /**
   * Tokens that came after the reader's last commit are not known here: those that follow begin anew. They may be of a later
   * attempt than the one that was under way when this feed began.
   */
  async #void(position: Position | undefined): Promise<Told> {
    const { spec, state } = this.#options.record;
    const { attempt } = (await this.#saver.getRun(spec.runId))?.state ?? state;
    const place = { epoch: 0, seq: 0, ns: "", node: "", taskId: "" };
    const event = { runId: spec.runId, kind: "retract", attempt, ...place, data: encodeValue({ attempt }) } as const;
    return { event, id: writeCursor({ position }) };
  }
}
