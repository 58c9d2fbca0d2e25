/** One reader's progress through a run's feed: which events it gets, their IDs, and whether it has missed any. */

import { type EarlyUpdate, readEarlyUpdate, toPlainUpdate } from "../run/events/early-task-updates.ts";
import { type EventKind, hasProvisionalKind, isNotice, type RunEvent } from "../run/events/run-event.ts";
import {
  type Cursor,
  isAfter,
  isCommitted,
  maxEarlyUpdates,
  type Position,
  ProvisionalTracker,
  writeCursor,
} from "./cursor.ts";
import type { ReplayBuffer } from "./replay-buffer.ts";

/** An event and the ID to resume after it; "" if the event may be repeated. */
export interface FeedEvent {
  readonly event: RunEvent;
  readonly id: string;
}

/** Replaces the feed's ID in a gap's cursor, so that no coordinator repeats the gap to a reader that resumes after it. */
const afterGap = { feed: "gap", number: 0 } as const;

export class FeedReader {
  /** Number of the next event to read; 0 if the reader must first catch up from the store. */
  next = 0;
  /** How much longer the run waits for this reader. Reset each time it catches up. */
  waitBudgetMs = 0;
  /** The last committed event that it received. */
  position: Position | undefined;
  readonly #feedId: string;
  readonly #buffer: ReplayBuffer;
  readonly #kinds: readonly EventKind[];
  readonly #start: Position | undefined;
  readonly #provisional: ProvisionalTracker;
  /** Provisional events below this number belong to finished supersteps, whose results it gets instead. */
  #skipBelow = 0;
  #missed = false;
  #lastWasGap: boolean;
  /** A bit for each task whose update the reader received ahead of its commit. */
  #early: bigint;

  constructor(
    feedId: string,
    buffer: ReplayBuffer,
    kinds: readonly EventKind[],
    { position, buffered, open, early = 0n }: Cursor,
  ) {
    this.#early = early;
    this.#feedId = feedId;
    this.#buffer = buffer;
    this.#kinds = kinds;
    this.#start = position;
    this.position = position;
    const resumes = buffered?.feed === feedId && buffered.number + 1 >= buffer.first && buffered.number < buffer.next;
    if (resumes) this.next = buffered.number + 1;
    this.#provisional = new ProvisionalTracker(resumes && open === true);
    this.#lastWasGap = buffered?.feed === afterGap.feed && !open;
  }

  /** Moves a reader that is behind the buffer to its oldest event. */
  skipDropped(): void {
    const { first, lastLost, lastCommitted } = this.#buffer;
    this.#missed ||= lastLost >= this.next;
    this.next = first;
    if (this.#kinds.some(isCommitted)) this.#skipBelow = lastCommitted;
  }

  /** Advances to the next buffered event that the reader should get. */
  skipUnwanted(): void {
    for (let entry = this.#buffer.get(this.next); entry; entry = this.#buffer.get(++this.next)) {
      const { event, position } = entry;
      const early = readEarlyUpdate(event);
      if (early) {
        if (this.#wantsEarly(event, early)) return;
      } else if (position) {
        // What precedes the reader's cursor was delivered, or reported missing, on an earlier connection.
        if (!isAfter(position, this.#start)) this.#missed = false;
        const isWanted = this.#kinds.includes(event.kind) && isAfter(position, this.position);
        if (isWanted && !this.skipIfSentEarly(event, position)) return;
      } else if (isNotice(event.kind) || this.#kinds.includes(event.kind)) {
        if (event.kind !== "gap" && this.next >= this.#skipBelow) return;
        this.#missed = true;
      }
    }
  }

  /** Moves past a committed update that the reader has already received. Returns whether it was one. */
  skipIfSentEarly(event: RunEvent, position: Position): boolean {
    if (!this.#early || event.kind !== "updates" || event.ns !== "" || !(this.#early & bitOf(position))) return false;
    this.#early ^= bitOf(position);
    this.#advance(event, position);
    return true;
  }

  #wantsEarly({ ns }: RunEvent, early: EarlyUpdate): boolean {
    if (!this.#kinds.includes("updates") || ns !== "" || early.nth > maxEarlyUpdates) return false;
    return early.baseSeq >= (this.position?.seq ?? 0) && !(this.#early & bitOf(early));
  }

  /** Returns the ID of the gap event that is due, if any. Consecutive gaps are reported as one. */
  takeGap(): string | undefined {
    const isDue = this.#missed && !this.#lastWasGap && hasProvisionalKind(this.#kinds);
    this.#missed = false;
    if (!isDue) return undefined;
    this.#lastWasGap = true;
    return writeCursor({
      position: this.position,
      buffered: afterGap,
      open: this.#provisional.open,
      early: this.#early,
    });
  }

  takeBuffered(): FeedEvent | undefined {
    const entry = this.#buffer.get(this.next);
    if (!entry) return undefined;
    const { event, position = this.position } = entry;
    const early = readEarlyUpdate(event);
    if (early) this.#early |= bitOf(early);
    else this.#advance(event, position);
    const cursor = { position, buffered: { feed: this.#feedId, number: this.next++ }, open: this.#provisional.open };
    const id = event.durable === false ? "" : writeCursor({ ...cursor, early: this.#early });
    return { event: early ? toPlainUpdate(event, early) : event, id };
  }

  takeStored(event: RunEvent, position: Position): FeedEvent {
    this.#advance(event, position);
    return { event, id: writeCursor({ position, early: this.#early }) };
  }

  #advance(event: RunEvent, position: Position | undefined): void {
    this.position = position;
    this.#lastWasGap = false;
    this.#provisional.observe(event);
  }
}

function bitOf({ nth }: { readonly nth: number }): bigint {
  return 1n << BigInt(nth - 1);
}
