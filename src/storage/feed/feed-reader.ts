/** One reader's progress through a run's feed: which events it gets, their IDs, and whether it has missed any. */

import type { SubscriptionOptions } from "../../run/events/delivery-options.ts";
import { type EarlyUpdate, readEarlyUpdate, toPlainUpdate } from "../../run/events/early-task-updates.ts";
import { eventAfter, unpackTokens } from "../../run/events/packed-model-tokens.ts";
import {
  type EventKind,
  type EventNumber,
  type EventStamp,
  hasProvisionalKind,
  isLater,
  type RunEvent,
} from "../../run/events/run-event.ts";
import {
  type Cursor,
  isAfter,
  isCommitted,
  maxEarlyUpdates,
  type Position,
  ProvisionalTracker,
  writeCursor,
} from "./cursor.ts";
import { createNotice, gapAffects } from "./notices.ts";
import type { BufferedEvent, ReplayBuffer } from "./replay-buffer.ts";

/** An event and the ID to resume after it; "" if the event may be repeated. */
export interface FeedEvent {
  readonly event: RunEvent;
  readonly id: string;
}

/** Replaces the feed's ID in a gap's cursor, so that no coordinator repeats the gap to a reader that resumes after it. */
const afterGap = { feed: "gap", number: 0 } as const;

const maxBatchEvents = 64;

/** With `packedTokens`, a reader decodes tokens itself and gets them without IDs, so it cannot resume among them. */
export type TokenDelivery = Pick<SubscriptionOptions, "mergeTokens" | "packedTokens">;

export class FeedReader {
  /** Number of the next event to read; 0 if the reader must first catch up from the store. */
  next = 0;
  /** How much longer the run waits for this reader. Reset each time it catches up. */
  waitBudgetMs = 0;
  /** The last committed event that it received. */
  position: Position | undefined;
  /** The attempt that the pending gap concerns, unless it is the current one. */
  gapAttempt: number | undefined;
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
  /** The last numbered event that it received. */
  #last: EventNumber | undefined;
  /** Below this number, the reader may have received the buffer's retractions from another feed. */
  readonly #joinedAt: number;
  /** True if provisional events were dropped before the reader got them. */
  #fellBehind = false;
  readonly #delivery: TokenDelivery;

  constructor(
    feedId: string,
    buffer: ReplayBuffer,
    kinds: readonly EventKind[],
    { position, buffered, open, early = 0n, last }: Cursor,
    delivery: TokenDelivery,
  ) {
    this.#delivery = delivery;
    this.#last = last;
    this.#early = early;
    this.#feedId = feedId;
    this.#buffer = buffer;
    this.#kinds = kinds;
    this.#start = position;
    this.position = position;
    const resumes = buffered?.feed === feedId && buffered.number + 1 >= buffer.first && buffered.number < buffer.next;
    if (resumes) this.next = buffered.number + 1;
    this.#joinedAt = !resumes && (last || position) ? buffer.next : 0;
    this.#provisional = new ProvisionalTracker((resumes || last !== undefined) && open === true);
    this.#lastWasGap = buffered?.feed === afterGap.feed && (!open || last !== undefined);
  }

  /** Moves a reader that is behind the buffer to its oldest event. Returns true if it has missed provisional ones. */
  skipDropped(): boolean {
    const { first, lastLost, lastLostStamp, lastCommitted } = this.#buffer;
    if (this.next >= first) return false;
    this.#fellBehind = lastLost >= this.next && !(lastLostStamp && this.#hasPassed(lastLostStamp));
    this.#missed ||= this.#fellBehind;
    this.gapAttempt = undefined;
    this.next = first;
    if (this.#kinds.some(isCommitted)) this.#skipBelow = lastCommitted;
    return this.#fellBehind;
  }

  /** Advances to the next buffered event that the reader should get. Returns false if none precedes commit `beforeSeq`. */
  skipUnwanted(beforeSeq?: number): boolean {
    for (let entry = this.#buffer.get(this.next); entry; entry = this.#buffer.get(++this.next)) {
      if (beforeSeq !== undefined && (this.#missed || !precedesCommit(entry.event, beforeSeq))) return false;
      if (this.#wants(entry)) return true;
    }
    return false;
  }

  #wants({ event, position }: BufferedEvent): boolean {
    const { kind, stamp } = event;
    // What precedes the reader's cursor was delivered, or reported missing, on an earlier connection.
    const precedesCursor = position ? !isAfter(position, this.#start) : stamp && !isLater(stamp, this.#last);
    // A commit that was stored before the feed began says nothing about the tokens that followed it.
    if (precedesCursor && !(position && position.seq <= this.#buffer.floorSeq)) this.#missed = false;
    if (stamp && this.#hasPassed(stamp)) return false;
    const early = readEarlyUpdate(event);
    if (early) return this.#wantsEarly(event, early);
    if (position)
      return this.#kinds.includes(kind) && isAfter(position, this.position) && !this.skipIfSentEarly(event, position);
    if (kind === "retract")
      return event.epoch >= (this.#last?.epoch ?? 0) && (this.#provisional.open || this.next >= this.#joinedAt);
    if (!(kind === "gap" ? gapAffects(event, this.#kinds) : this.#kinds.includes(kind))) return false;
    const isSuperseded = this.next < this.#skipBelow && (this.#fellBehind || (!stamp && this.#start !== undefined));
    if (!isSuperseded && (kind !== "gap" || stamp)) return true;
    this.gapAttempt = kind === "gap" && !this.#missed ? event.attempt : undefined;
    this.#missed = true;
    return false;
  }

  #hasPassed(stamp: EventStamp): boolean {
    return !isLater(stamp, this.#last) || stamp.afterSeq < (this.position?.seq ?? 0);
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

  /**
   * Notes a gap ahead of stored commits if their tokens are unavailable. While the run continues, a buffered gap is
   * reported again after them, because it also concerns the step in progress.
   */
  markGapBeforeStored(lacksReplay: boolean, hasEnded: boolean): void {
    const event = this.#buffer.get(this.next)?.event;
    const isGap = event?.kind === "gap" && !event.stamp;
    if (isGap && hasEnded) this.next++;
    // A numbered gap stands in for the last missing event, so it can also cover the step that the reader has begun.
    const cutsOpenStep = event?.kind === "gap" && this.#provisional.open && gapAffects(event, this.#kinds);
    this.#missed ||= isGap || cutsOpenStep || lacksReplay;
  }

  /** Returns the ID of the gap event that is due, if any. Consecutive gaps are reported as one. */
  takeGap(): string | undefined {
    const isDue = this.#missed && !this.#lastWasGap && hasProvisionalKind(this.#kinds);
    this.#missed = false;
    if (!isDue) return undefined;
    this.#lastWasGap = true;
    return this.#cursor(afterGap);
  }

  /** Takes the event that `skipUnwanted` has found. A packed event normally gives one for each token. */
  takeBuffered(): FeedEvent[] {
    const number = this.next++;
    const { event: whole, position = this.position } = this.#buffer.get(number)!;
    const taken = this.#takeRetraction(whole);
    const unread = eventAfter(whole, this.#last)!;
    const events = this.#delivery.packedTokens ? [unread] : unpackTokens(unread, this.#delivery.mergeTokens);
    for (const event of events) {
      const early = readEarlyUpdate(event);
      if (early) this.#early |= bitOf(early);
      else this.#advance(event, position);
      if (event.seq === 0 && event.kind !== "retract") this.#last = event.stamp;
      const buffered = { feed: this.#feedId, number: event === events.at(-1) ? number : number - 1 };
      const id = event.durable === false || event.tokens ? "" : this.#cursor(buffered);
      taken.push({ event: early ? toPlainUpdate(event, early) : event, id });
    }
    return taken;
  }

  /** Like `takeBuffered`, but also takes the tokens that follow, so that they can share one write. */
  takeBatch(): FeedEvent[] {
    const batch = this.takeBuffered();
    const hasRoom = () => batch.length < maxBatchEvents && batch.at(-1)!.event.kind === "messages";
    while (hasRoom() && this.skipUnwanted() && !this.#missed) batch.push(...this.takeBuffered());
    return batch;
  }

  takeStored(event: RunEvent, position: Position): FeedEvent[] {
    const taken = this.#takeRetraction(event);
    this.#advance(event, position);
    return [...taken, { event, id: this.#cursor() }];
  }

  /** A feed that began after a hand-off has no `retract` for the tokens that the reader got from another one. */
  #takeRetraction({ runId, kind, attempt, epoch, stamp }: RunEvent): FeedEvent[] {
    const isNewOwner = this.#last !== undefined && (stamp?.epoch ?? epoch) > this.#last.epoch;
    if (!isNewOwner || !this.#provisional.open || kind === "retract") return [];
    const event = createNotice("retract", runId, epoch, { attempt: Math.max(1, attempt - 1) });
    this.#advance(event, this.position);
    return [{ event, id: this.#cursor() }];
  }

  #cursor(buffered?: Cursor["buffered"]): string {
    const { position } = this;
    return writeCursor({ position, buffered, open: this.#provisional.open, early: this.#early, last: this.#last });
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

function precedesCommit({ kind, seq, stamp }: RunEvent, commit: number): boolean {
  return stamp ? stamp.afterSeq < commit : kind === "retract" || (seq > 0 && seq < commit);
}
