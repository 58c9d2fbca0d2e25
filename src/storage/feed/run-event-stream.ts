/**
 * Merges a run's live and replayed events into one ordered stream without duplicates, across attempts and reconnections,
 * and fans it out to local subscribers (docs/internals/protocol.md, P16).
 */

import type { AgentmaticError } from "../../errors.ts";
import type { SubscriptionOptions } from "../../run/events/delivery-options.ts";
import { readEarlyUpdate } from "../../run/events/early-task-updates.ts";
import { eventBytes } from "../../run/events/event-backpressure.ts";
import {
  type EventKind,
  type EventNumber,
  isLater,
  isNotice,
  maxUnreadBytes,
  provisionalKinds,
  type RunEvent,
} from "../../run/events/run-event.ts";
import type { RunHandle } from "../../run/runner-interface.ts";
import { createNotice, gapAffects, type NoticeData } from "./notices.ts";
import { maxUnreadEvents, SubscriberEventBuffer, slowSubscriberError } from "./subscriber-event-buffer.ts";
import { UncommittedTokens } from "./uncommitted-tokens.ts";

/** What a catch-up has found. */
export interface MissedEvents {
  /** Rebuilt from the store. */
  readonly committed?: readonly RunEvent[];
  /** The gap for subscribers that did not follow the run's earlier attempts. */
  readonly earlierAttempts?: RunEvent | undefined;
  /** Absent if the run is between workers. Without `replayed`, the attempt's earlier provisional events are lost. */
  readonly worker?: {
    readonly attempt: number;
    readonly hasEnded: boolean;
    readonly replayed?: readonly RunEvent[] | undefined;
  };
}

/** How far a run had got according to its live events. */
export interface StreamProgress {
  readonly attempt: number;
  /** The last commit that was reported as durable. */
  readonly seq: number;
}

export class RunEventStream {
  progress: StreamProgress = { attempt: 0, seq: 0 };
  /** Present if the run keeps stopped text. */
  uncommitted: UncommittedTokens | undefined;
  readonly #runId: string;
  readonly #sendFlowControl: (open: boolean) => void;
  readonly #subscribers: Set<SubscriberEventBuffer> = new Set();
  /** False while a subscriber's buffer is full and the run has been asked to pause. */
  #flowOpen = true;
  #closed = false;
  #behind = false;
  #receivedEpoch = 0;
  #deliveredEpoch = 0;
  /** Live events that wait for a catch-up to finish. */
  #buffer: RunEvent[] = [];
  #bufferBytes = 0;
  #catchUp: Promise<void> | undefined;
  #readMissed: (() => Promise<MissedEvents>) | undefined;
  #isReadOutdated = false;
  /** The last commit replayed from the store. Live events up to it are duplicates. */
  #replayedSeq = 0;
  /** The last commit delivered for each event kind. */
  readonly #deliveredSeqs: Map<EventKind, number> = new Map();
  /** For the kinds of which nothing has been delivered, the last commit that a catch-up leaves out. */
  readonly #skippedSeqs: Map<EventKind, number> = new Map();
  /** A commit has one `updates` event per task, so the latest commit's are counted. */
  #deliveredUpdates = { seq: 0, count: 0 };
  #retractedAttempt = 0;
  /** The last provisional event that has not been retracted. */
  #lastProvisional: RunEvent | undefined;
  /** Subscribers of these kinds receive `retract` events. */
  readonly #retractableKinds: Set<EventKind> = new Set(provisionalKinds);
  /** The latest commit that was delivered before it was durable. */
  #unconfirmedCommit: { readonly attempt: number; readonly seq: number } | undefined;

  /** `sendFlowControl` asks the run's worker to pause (false) or resume (true). */
  constructor(runId: string, sendFlowControl: (open: boolean) => void) {
    this.#runId = runId;
    this.#sendFlowControl = sendFlowControl;
  }

  keepUncommitted(): void {
    this.uncommitted ??= new UncommittedTokens();
  }

  /** The event kinds that have a subscriber. */
  get kinds(): readonly EventKind[] {
    return [...new Set([...this.#subscribers].flatMap(({ kinds }) => kinds))];
  }

  /** The subscribed kinds that can be rebuilt from the store. */
  get replayableKinds(): readonly EventKind[] {
    return this.kinds.filter((kind) => kind === "updates" || kind === "values" || kind === "checkpoints");
  }

  /** The last commit for which all replayable events are known to have been delivered. */
  get deliveredSeq(): number {
    const seqs = this.replayableKinds.map((kind) => {
      const seq = this.#deliveredSeqs.get(kind) ?? this.#skippedSeqs.get(kind) ?? 0;
      // A link may break between two updates of one commit.
      return kind === "updates" && seq === this.#deliveredUpdates.seq ? seq - 1 : seq;
    });
    return Math.max(0, Math.min(...seqs));
  }

  get firstBufferedSeq(): number | undefined {
    return this.#buffer.find(({ seq }) => seq > 0)?.seq;
  }

  get hasUnconfirmedCommits(): boolean {
    return this.#unconfirmedCommit !== undefined;
  }

  get isReplaying(): boolean {
    return this.#catchUp !== undefined;
  }

  /** True if the catch-up in progress will read again, because something has changed since it began. */
  get isReadOutdated(): boolean {
    return this.#isReadOutdated;
  }

  get hasLateSubscribers(): boolean {
    return [...this.#subscribers].some(({ isLate }) => isLate);
  }

  /** The last numbered event that every subscriber of provisional events has. */
  get deliveredNumber(): EventNumber | undefined {
    const numbers = [...this.#subscribers].filter((each) => each.takesProvisional).map((each) => each.lastNumber);
    return numbers.reduce((a, b) => (a && isLater(a, b) ? b : a), numbers[0]);
  }

  /** True if commits may have been missed, so the store must be read before the next live event is delivered. */
  get isBehind(): boolean {
    return this.#behind;
  }

  setBehind(behind: boolean): void {
    this.#behind = behind;
  }

  /** Skips the commits up to `afterSeq` for those of `kinds` that have no subscriber yet. */
  startAfter(kinds: readonly EventKind[], afterSeq: number): void {
    const subscribed = new Set(this.kinds);
    for (const kind of kinds) {
      if (!subscribed.has(kind)) this.#deliveredSeqs.set(kind, Math.max(this.#deliveredSeqs.get(kind) ?? 0, afterSeq));
    }
  }

  /** Subscribers that have named no position get only what follows this wake-up, because a run's history has no limit. */
  startAtWakeUp(seq: number): void {
    for (const kind of this.kinds) if (!this.#skippedSeqs.has(kind)) this.#skippedSeqs.set(kind, seq);
  }

  /** Adds a subscriber. Its provisional events start with the next dispatch or catch-up. */
  subscribe(kinds: readonly EventKind[], options: SubscriptionOptions = {}): Pick<RunHandle, "events" | "backlog"> {
    const subscriber = new SubscriberEventBuffer(kinds, options);
    if (kinds.length > 0 && !this.#closed) {
      this.#subscribers.add(subscriber);
      this.#isReadOutdated = true;
    } else subscriber.close();
    const events = subscriber.events((hasLeft) => {
      if (hasLeft) this.#subscribers.delete(subscriber);
      this.#updateBackpressure();
    });
    return { events, backlog: subscriber.backlog };
  }

  /** Records that the subscribers will get a new attempt from its start. */
  markDispatched(isFirstAttempt: boolean): void {
    this.uncommitted?.resume();
    for (const subscriber of this.#subscribers) {
      subscriber.needsReplay = false;
      subscriber.isLate &&= !isFirstAttempt;
    }
  }

  /** Records that the run executed while this coordinator was not receiving its events. */
  markDisconnected(): void {
    this.uncommitted?.pause();
    for (const subscriber of this.#subscribers) subscriber.needsReplay = subscriber.takesProvisional;
  }

  /** Notifies the subscribers that no more events from before their subscription are on the way. */
  endBacklog(): void {
    for (const subscriber of this.#subscribers) subscriber.endBacklog();
  }

  /** Repeats a pause request for a worker that has just been dispatched or attached to. */
  resendBackpressure(): void {
    if (!this.#flowOpen) this.#sendFlowControl(false);
  }

  /** Accepts a live event. Events from a fenced-out owner are dropped. */
  push(event: RunEvent): void {
    if (event.epoch < this.#receivedEpoch) return;
    this.#trackEpoch(event);
    const seq = event.durable === false ? 0 : event.seq;
    if (!isNotice(event.kind) && (event.attempt > this.progress.attempt || seq > this.progress.seq))
      this.progress = { attempt: event.attempt, seq: Math.max(seq, this.progress.seq) };
    if (!this.isReplaying) {
      this.#deliverLive(event);
      return;
    }
    this.#buffer.push(event);
    this.#bufferBytes += eventBytes(event);
    if (this.#buffer.length > maxUnreadEvents || this.#bufferBytes > maxUnreadBytes)
      this.failSubscribers(slowSubscriberError(this.#runId));
  }

  /** Notifies subscribers, once per attempt, that a lost attempt's provisional events are invalid. */
  retract(attempt: number): void {
    if (attempt > this.#retractedAttempt) this.#pushRetraction(attempt);
  }

  /** Given that `attempt` started at commit `seq`, retracts any later commits that earlier attempts delivered. */
  retractLostCommits(attempt: number, seq: number): void {
    const unconfirmed = this.#unconfirmedCommit;
    if (!unconfirmed || unconfirmed.attempt >= attempt) return;
    this.#unconfirmedCommit = undefined;
    if (unconfirmed.seq <= seq) return;
    for (const [kind, delivered] of this.#deliveredSeqs) if (delivered > seq) this.#deliveredSeqs.set(kind, seq);
    if (this.#deliveredUpdates.seq > seq) this.#deliveredUpdates = { seq: 0, count: 0 };
    this.#deliver(this.#retraction({ attempt: unconfirmed.attempt, after: seq }));
  }

  /** Holds live events back, and delivers them together with those that `read` finds. Overlapping calls share a result. */
  catchUp(read: () => Promise<MissedEvents>): Promise<void> {
    this.#readMissed = read;
    this.#isReadOutdated = true;
    this.#catchUp ??= this.#readUntilCurrent();
    return this.#catchUp;
  }

  async #readUntilCurrent(): Promise<void> {
    let missed: MissedEvents = {};
    while (this.#isReadOutdated) {
      this.#isReadOutdated = false;
      missed = await this.#readMissed!();
    }
    this.flush(missed);
  }

  /** Delivers the missed events and those that were held back, in the order in which the run emitted them. */
  flush({ committed = [], earlierAttempts, worker: answered }: MissedEvents): void {
    // The run may have been handed off while its worker was being asked.
    const worker = answered && (answered.hasEnded || answered.attempt > this.#retractedAttempt) ? answered : undefined;
    const replayed = worker?.replayed ?? [];
    if (worker?.replayed) this.uncommitted?.resume();
    for (const event of replayed) if (event.epoch >= this.#receivedEpoch) this.#trackEpoch(event);
    const held = mergeReplayed(this.#buffer.splice(0), replayed);
    this.#catchUp = undefined;
    this.#bufferBytes = 0;
    const unsent = this.#omitDelivered(committed).reverse();
    const hasLostEvents = worker
      ? !worker.replayed
      : unsent.some(({ kind }) => kind === "updates" || this.#replayedSeq > 0);
    const withGap = hasLostEvents ? [...this.#subscribers].filter((each) => each.needsReplay) : [];
    for (const subscriber of this.#subscribers) {
      subscriber.reserve(held.length + committed.length);
      if (!worker) continue;
      if (subscriber.isLate && earlierAttempts && worker.replayed)
        subscriber.push({ ...earlierAttempts, epoch: this.#deliveredEpoch });
      subscriber.isLate = false;
      subscriber.needsReplay = false;
    }
    this.#replayedSeq = Math.max(this.#replayedSeq, committed.at(-1)?.seq ?? 0);
    if (withGap.length > 0) {
      const { attempt } = worker ?? unsent[0]!;
      // A gap in a running attempt also concerns the step in progress, so it follows the commits.
      if (worker?.hasEnded === false) this.#deliverCommits(unsent, Number.POSITIVE_INFINITY);
      const gap = createNotice("gap", this.#runId, this.#deliveredEpoch, { attempt });
      for (const subscriber of withGap) subscriber.push(gap);
    }
    for (const event of held) {
      this.#deliverCommits(unsent, lastCommitBefore(event));
      this.#deliverLive(event);
    }
    this.#deliverCommits(unsent, Number.POSITIVE_INFINITY);
    this.endBacklog();
  }

  #omitDelivered(committed: readonly RunEvent[]): RunEvent[] {
    const { seq, count } = this.#deliveredUpdates;
    let updatesSeen = 0;
    return committed.filter((event) => {
      const delivered = this.#deliveredSeqs.get(event.kind) ?? this.#skippedSeqs.get(event.kind) ?? 0;
      const isInPartialCommit = event.kind === "updates" && event.seq === delivered && event.seq === seq;
      return event.seq > delivered || (isInPartialCommit && ++updatesSeen > count);
    });
  }

  #deliverCommits(newestFirst: RunEvent[], upToSeq: number): void {
    while (newestFirst.length > 0 && newestFirst.at(-1)!.seq <= upToSeq) this.#deliver(newestFirst.pop()!);
  }

  #trackEpoch(event: RunEvent): void {
    if (isProvisional(event)) {
      // A new owner invalidates its predecessor's provisional events, even within the same attempt.
      const previous = this.#lastProvisional;
      if (previous && previous.epoch < event.epoch) this.#pushRetraction(previous.attempt);
      this.#lastProvisional = event;
    }
    this.#receivedEpoch = event.epoch;
  }

  /** Ends the current subscriptions because events are missing. New subscribers are still accepted. */
  failSubscribers(error: AgentmaticError): void {
    this.#buffer = [];
    this.#bufferBytes = 0;
    this.#closeSubscribers(error);
  }

  close(error?: AgentmaticError): void {
    this.#closed = true;
    this.uncommitted = undefined;
    this.#closeSubscribers(error);
  }

  #closeSubscribers(error: AgentmaticError | undefined): void {
    for (const subscriber of this.#subscribers) subscriber.close(error);
    this.#subscribers.clear();
    this.#updateBackpressure();
  }

  #pushRetraction(attempt: number): void {
    this.#lastProvisional = undefined;
    this.#retractedAttempt = attempt;
    this.push(this.#retraction({ attempt }));
  }

  #deliverLive(event: RunEvent): void {
    if (event.seq === 0 || event.seq > this.#replayedSeq) this.#deliver(event);
  }

  #deliver(received: RunEvent): void {
    if (received.seq === 0 && !isNotice(received.kind) && received.epoch < this.#deliveredEpoch) return;
    this.#deliveredEpoch = Math.max(this.#deliveredEpoch, received.epoch);
    // An older owner's commit is still valid. Raise its epoch so that subscribers do not discard it.
    const event = received.epoch === this.#deliveredEpoch ? received : { ...received, epoch: this.#deliveredEpoch };
    if (event.seq > 0 && !this.#recordCommitted(event)) return;
    this.uncommitted?.add(event);
    if (isProvisional(event) || event.durable === false) this.#retractableKinds.add(event.kind);
    for (const subscriber of this.#subscribers) {
      if (!this.#isWanted(event, subscriber) || subscriber.push(event)) continue;
      subscriber.close(slowSubscriberError(this.#runId));
      this.#subscribers.delete(subscriber);
    }
    this.#updateBackpressure();
  }

  /** Records the delivery of a committed event. Returns false for a duplicate. */
  #recordCommitted({ kind, seq, attempt, durable }: RunEvent): boolean {
    const delivered = this.#deliveredSeqs.get(kind) ?? 0;
    if (seq < delivered || (seq === delivered && kind !== "updates")) return false;
    this.#deliveredSeqs.set(kind, seq);
    if (kind === "updates") {
      const previous = this.#deliveredUpdates;
      this.#deliveredUpdates = { seq, count: previous.seq === seq ? previous.count + 1 : 1 };
    }
    if (durable === false) this.#unconfirmedCommit = { attempt, seq };
    return true;
  }

  #isWanted(event: RunEvent, { kinds, takesEarlyUpdates, needsReplay }: SubscriberEventBuffer): boolean {
    const { kind } = event;
    if (kind === "retract") return kinds.some((wanted) => this.#retractableKinds.has(wanted));
    if (needsReplay && event.seq === 0) return false;
    if (kind === "gap") return gapAffects(event, kinds);
    return kinds.includes(kind) && (takesEarlyUpdates || !readEarlyUpdate(event));
  }

  /** Pauses the run when any subscriber is full, and resumes it once all have room. */
  #updateBackpressure(): void {
    const subscribers = [...this.#subscribers];
    const open = this.#flowOpen
      ? !subscribers.some(({ isFull }) => isFull)
      : subscribers.every(({ hasRoom }) => hasRoom);
    if (open === this.#flowOpen) return;
    this.#flowOpen = open;
    this.#sendFlowControl(open);
  }

  #retraction(data: NoticeData): RunEvent {
    return createNotice("retract", this.#runId, this.#receivedEpoch, data);
  }
}

/** Inserts a worker's replay among the live events. Subscribers drop the second copy of a numbered event. */
function mergeReplayed(live: readonly RunEvent[], replayed: readonly RunEvent[]): RunEvent[] {
  const merged: RunEvent[] = [];
  let next = 0;
  for (const event of live) {
    while (next < replayed.length && precedes(replayed[next]!, event)) merged.push(replayed[next++]!);
    // The replay covers its epoch without holes, whereas the live events may have started in mid-message.
    const isCovered = next < replayed.length && event.stamp?.epoch === replayed[next]!.epoch;
    if (!isCovered) merged.push(event);
  }
  return merged.concat(replayed.slice(next));
}

function precedes({ stamp }: RunEvent, live: RunEvent): boolean {
  if (!stamp || live.kind === "retract") return false;
  if (live.stamp) return !isLater(stamp, live.stamp);
  return stamp.epoch === live.epoch ? stamp.afterSeq < live.seq : stamp.epoch < live.epoch;
}

/** Provisional events without a number follow all stored commits. */
function lastCommitBefore({ kind, seq, stamp }: RunEvent): number {
  if (kind === "retract") return 0;
  return stamp?.afterSeq ?? (seq || Number.POSITIVE_INFINITY);
}

function isProvisional(event: RunEvent): boolean {
  return event.seq === 0 && !isNotice(event.kind) && !readEarlyUpdate(event);
}
