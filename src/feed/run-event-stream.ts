/**
 * Merges a run's live and replayed events into one ordered stream without duplicates, across attempts and reconnections,
 * and fans it out to local subscribers (docs/internals/protocol.md, P16).
 */
import { encodeValue } from "../checkpoint/codec/state-codec.ts";
import type { AgentmaticError } from "../errors.ts";
import type { SubscriptionOptions } from "../run/events/delivery-options.ts";
import { readEarlyUpdate } from "../run/events/early-task-updates.ts";
import { eventBytes } from "../run/events/event-backpressure.ts";
import {
  type EventKind,
  hasProvisionalKind,
  isNotice,
  maxUnreadBytes,
  provisionalKinds,
  type RunEvent,
} from "../run/events/run-event.ts";
import { maxUnreadEvents, SubscriberEventBuffer, slowSubscriberError } from "./subscriber-event-buffer.ts";

export class RunEventStream {
  readonly #runId: string;
  readonly #sendFlowControl: (open: boolean) => void;
  readonly #subscribers: Set<SubscriberEventBuffer> = new Set();
  /** False while a subscriber's buffer is full and the run has been asked to pause. */
  #flowOpen = true;
  #closed = false;
  #behind = false;
  #receivedEpoch = 0;
  #deliveredEpoch = 0;
  /** Live events that wait for the pending replays to finish. */
  #buffer: RunEvent[] = [];
  #bufferBytes = 0;
  #pendingReplays = 0;
  /** The last commit replayed from the store. Live events up to it are duplicates. */
  #replayedSeq = 0;
  /** The last commit delivered for each event kind. */
  readonly #deliveredSeqs: Map<EventKind, number> = new Map();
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

  /** The event kinds that have a subscriber. */
  get kinds(): readonly EventKind[] {
    return [...new Set([...this.#subscribers].flatMap(({ kinds }) => [...kinds]))];
  }

  /** The subscribed kinds that can be rebuilt from the store. */
  get replayableKinds(): readonly EventKind[] {
    return this.kinds.filter((kind) => kind === "updates" || kind === "values" || kind === "checkpoints");
  }

  /** The last commit for which all replayable events are known to have been delivered. */
  get deliveredSeq(): number {
    const seqs = this.replayableKinds.map((kind) => {
      const seq = this.#deliveredSeqs.get(kind) ?? 0;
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
    return this.#pendingReplays > 0;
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

  /** Adds a subscriber. If an attempt has already started, a subscriber of provisional events first gets a `gap`. */
  subscribe(
    kinds: readonly EventKind[],
    startedAttempt: number | undefined,
    options: SubscriptionOptions = {},
  ): AsyncIterable<RunEvent> {
    const subscriber = new SubscriberEventBuffer(kinds, options);
    if (startedAttempt !== undefined && hasProvisionalKind(kinds))
      subscriber.push(this.#notice("gap", { attempt: startedAttempt }));
    if (kinds.length > 0 && !this.#closed) this.#subscribers.add(subscriber);
    else subscriber.close();
    return subscriber.events((hasLeft) => {
      if (hasLeft) this.#subscribers.delete(subscriber);
      this.#updateBackpressure();
    });
  }

  /** Repeats a pause request for a worker that has just been dispatched or attached to. */
  resendBackpressure(): void {
    if (!this.#flowOpen) this.#sendFlowControl(false);
  }

  /** Accepts a live event. Events from a fenced-out owner are dropped. */
  push(event: RunEvent): void {
    if (event.epoch < this.#receivedEpoch) return;
    if (isProvisional(event)) {
      // A new owner invalidates its predecessor's provisional events, even within the same attempt.
      const previous = this.#lastProvisional;
      if (previous && previous.epoch < event.epoch) this.#pushRetraction(previous.attempt);
      this.#lastProvisional = event;
    }
    this.#receivedEpoch = event.epoch;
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
    this.#deliver(this.#notice("retract", { attempt: unconfirmed.attempt, after: seq }));
  }

  /** Notifies subscribers that the run executed while this coordinator was not receiving its events. */
  reportGap(attempt: number): void {
    this.push(this.#notice("gap", { attempt }));
  }

  /** Buffers live events until the matching call of `finishReplay`. Replays may overlap. */
  startReplay(): void {
    this.#pendingReplays++;
  }

  /** Delivers the events rebuilt from the store, and then the buffered ones if no other replay is pending. */
  finishReplay(events: readonly RunEvent[]): void {
    // Compare with a snapshot, or a commit's first `updates` event would make its others look like duplicates.
    const deliveredBefore = new Map(this.#deliveredSeqs);
    const { seq, count } = this.#deliveredUpdates;
    let updatesSeen = 0;
    for (const event of events) {
      const delivered = deliveredBefore.get(event.kind) ?? 0;
      const isInPartialCommit = event.kind === "updates" && event.seq === delivered && event.seq === seq;
      if (event.seq > delivered || (isInPartialCommit && ++updatesSeen > count)) this.#deliver(event);
    }
    this.#replayedSeq = Math.max(this.#replayedSeq, events.at(-1)?.seq ?? 0);
    this.#pendingReplays = Math.max(0, this.#pendingReplays - 1);
    if (!this.isReplaying) this.flush();
  }

  /** Delivers the buffered events without waiting for pending replays. */
  flush(): void {
    this.#pendingReplays = 0;
    this.#bufferBytes = 0;
    for (const event of this.#buffer.splice(0)) this.#deliverLive(event);
  }

  /** Ends the current subscriptions because events are missing. New subscribers are still accepted. */
  failSubscribers(error: AgentmaticError): void {
    this.#buffer = [];
    this.#bufferBytes = 0;
    this.#closeSubscribers(error);
  }

  close(error?: AgentmaticError): void {
    this.#closed = true;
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
    this.push(this.#notice("retract", { attempt }));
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

  #isWanted(event: RunEvent, { kinds, takesEarlyUpdates }: SubscriberEventBuffer): boolean {
    const { kind } = event;
    if (kind === "gap") return hasProvisionalKind([...kinds]);
    if (kind === "retract") return [...kinds].some((wanted) => this.#retractableKinds.has(wanted));
    return kinds.has(kind) && (takesEarlyUpdates || !readEarlyUpdate(event));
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

  #notice(kind: "retract" | "gap", payload: { readonly attempt: number; readonly after?: number }): RunEvent {
    const source = { runId: this.#runId, epoch: this.#receivedEpoch, attempt: payload.attempt };
    return { ...source, kind, seq: 0, ns: "", node: "", taskId: "", data: encodeValue(payload) };
  }
}

function isProvisional(event: RunEvent): boolean {
  return event.seq === 0 && !isNotice(event.kind) && !readEarlyUpdate(event);
}
