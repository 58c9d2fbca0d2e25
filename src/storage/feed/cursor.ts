/**
 * A cursor is a reader's position in a run's events, sent to clients as the event ID. Any coordinator can resume after
 * it, except after a provisional event without a number, which only the coordinator that buffered it can identify.
 */
import { invalid } from "../../errors.ts";
import { type EventKind, type EventNumber, isLater, type RunEvent } from "../../run/events/run-event.ts";

/** Identifies a committed event by its commit number and its position within that commit. */
export interface Position {
  readonly seq: number;
  readonly kind: CommittedKind;
  /** Counts from 1. A commit has one `updates` event per task. */
  readonly nth: number;
}

export interface Cursor {
  /** The last committed event; undefined before the first. */
  readonly position: Position | undefined;
  /** The feed that buffered the last event, and the event's number in that feed. */
  readonly buffered?: { readonly feed: string; readonly number: number } | undefined;
  /** The last provisional event, if its worker numbered it. */
  readonly last?: EventNumber | undefined;
  /** True if the reader received provisional events after `position`. */
  readonly open?: boolean;
  /** A bit for each task of the root graph whose update the reader received ahead of its commit. */
  readonly early?: bigint | undefined;
  /** The attempt with which the run woke. The reader has passed the pauses before it. */
  readonly attempt?: number | undefined;
  /** In a cursor of a release before 0.9, the ticket of the record that held this part of the run. */
  readonly formerTicket?: number | undefined;
}

/** The tasks of a superstep that fit in a cursor. The updates of later ones wait for the commit. */
export const maxEarlyUpdates = 512;

const noFeed = "none";

type CommittedKind = Extract<EventKind, "updates" | "values" | "checkpoints">;

/** Listed in the order in which a commit emits them. */
const committedKinds: readonly CommittedKind[] = ["updates", "values", "checkpoints"];

export function isCommitted(kind: EventKind): kind is CommittedKind {
  return (committedKinds as readonly EventKind[]).includes(kind);
}

export function isAfter(a: Position, b: Position | undefined): boolean {
  if (!b) return true;
  if (a.seq !== b.seq) return a.seq > b.seq;
  if (a.kind !== b.kind) return committedKinds.indexOf(a.kind) > committedKinds.indexOf(b.kind);
  return a.nth > b.nth;
}

/** Returns the position that no event of the commit follows. */
export function endOfCommit(seq: number): Position {
  return { seq, kind: "checkpoints", nth: 1 };
}

/** Assigns positions to committed events in arrival order. */
export class PositionCounter {
  #last: Position | undefined;

  /** Returns undefined for provisional events and for commits that are not yet durable. */
  next({ kind, seq, durable }: RunEvent): Position | undefined {
    if (seq === 0 || durable === false || !isCommitted(kind)) return undefined;
    const last = this.#last;
    const nth = last?.seq === seq && last.kind === kind ? last.nth + 1 : 1;
    this.#last = { seq, kind, nth };
    return this.#last;
  }
}

/** Tracks namespaces whose provisional events await a commit. A subgraph's commit does not cover its siblings. */
export class ProvisionalTracker {
  readonly #open: Set<string>;

  /** Pass true if the reader already has uncommitted events from an earlier connection. */
  constructor(open: boolean) {
    this.#open = new Set(open ? [""] : []);
  }

  get open(): boolean {
    return this.#open.size > 0;
  }

  observe({ ns, seq, kind, durable }: RunEvent): void {
    if (kind === "gap") return;
    if (kind === "retract") this.#open.clear();
    else if (seq === 0) this.#open.add(ns);
    else if (durable !== false) {
      for (const namespace of this.#open)
        if (ns === "" || namespace === ns || namespace.startsWith(`${ns}|`)) this.#open.delete(namespace);
    }
  }
}

export function writeCursor({ position, buffered, open, early, last }: Cursor): string {
  const committed = position ? `${position.seq}.${position.kind[0]}${position.nth}` : "0";
  if (!buffered && !early && !last) return committed;
  const { feed, number } = buffered ?? { feed: noFeed, number: 0 };
  // These extend the feed's ID.
  const suffix = (last ? `-at-${last.epoch}-${last.index}` : "") + (early ? `-early-${early.toString(16)}` : "");
  return `${committed}${open ? "~" : "@"}${feed}${suffix}.${number}`;
}

/** Marks the ID of an event that follows a wake-up. */
export function withAttempt(id: string, attempt: number): string {
  return attempt > 1 ? `a${attempt}:${id}` : id;
}

/** Returns the ID after which a stream starts with this attempt, given the thread's commit number before it. */
export function cursorBefore(attempt: number, afterSeq: number): string {
  const position = afterSeq > 0 ? endOfCommit(afterSeq) : undefined;
  return withAttempt(writeCursor({ position }), attempt);
}

const cursorPattern =
  /^(?:(a?)(\d{1,15}):)?(?:0|(\d{1,15})\.([uvc])(\d{1,9}))(?:([~@])([\w-]{1,64}?)(?:-at-(\d{1,15})-(\d{1,15}))?(?:-early-([\da-f]{1,128}))?\.(\d{1,15}))?$/;

/** Throws `InvalidArgument` if the event ID is malformed. */
export function readCursor(field: string, id: string): Cursor {
  const match = cursorPattern.exec(id.endsWith(":") ? `${id}0` : id);
  if (!match) throw invalid(field, "is not a valid event ID; pass the ID of the last event received");
  const [, isAttempt, part, seq, letter, nth, mark, feed, epoch, index, early, number] = match;
  const kind = committedKinds.find((name) => name[0] === letter);
  return {
    position: kind ? { seq: Number(seq), kind, nth: Number(nth) } : undefined,
    ...(feed === undefined ? {} : { buffered: { feed, number: Number(number) }, open: mark === "~" }),
    ...(epoch === undefined ? {} : { last: { epoch: Number(epoch), index: Number(index) } }),
    ...(early === undefined ? {} : { early: BigInt(`0x${early}`) }),
    ...(part !== undefined && { [isAttempt ? "attempt" : "formerTicket"]: Number(part) }),
  };
}

export function isFromStore({ buffered }: Cursor): boolean {
  return (buffered?.feed ?? noFeed) === noFeed;
}

/** Returns the ID before the first event of the same run. */
export function rewindToStart(id: string): string {
  return `${id.slice(0, id.indexOf(":") + 1)}0`;
}

/** Locates a cursor relative to one that has uncommitted events. Unnumbered events of two feeds count as "after". */
export function compareCursors(cursor: Cursor, { position, last, buffered }: Cursor): "before" | "same" | "after" {
  if (cursor.position && isAfter(cursor.position, position)) return "after";
  if (last && cursor.last && isLater(cursor.last, last)) return "after";
  if (position && isAfter(position, cursor.position)) return "before";
  if (last && (cursor.last || !cursor.open)) return isLater(last, cursor.last) ? "before" : "same";
  if (!buffered || buffered.feed !== cursor.buffered?.feed) return cursor.open ? "after" : "before";
  if (cursor.buffered.number === buffered.number) return "same";
  return cursor.buffered.number < buffered.number ? "before" : "after";
}
