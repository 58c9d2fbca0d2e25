/** Fans out one run's events to its subscribers, and logs the provisional ones for subscribers that come later. */

import { type EventKind, provisionalKinds, type RunEvent } from "../../../run/events/run-event.ts";
import type { RunEnd } from "../../../run/worker-protocol-types.ts";
import type { AttemptEventLog } from "./attempt-event-log.ts";

export interface RunSubscriber {
  event(event: RunEvent): void;
  end(end: RunEnd): void;
  childLogChanged?(attempt: number, parentRunId: string): void;
  waitingChanged?(attempt: number, isWaiting: boolean): void;
  /** Returns a promise that resolves once the subscriber has room, or undefined if it has room now. */
  waitForCapacity(): Promise<void> | undefined;
}

export class RunEventPublisher {
  /** Whether the attempt has written or awaited a child log. */
  hasChildLog = false;
  /** True while the run waits for its children without a slot. */
  isWaiting = false;
  readonly #subscribers: Map<RunSubscriber, ReadonlySet<EventKind>> = new Map();
  /** The provisional kinds that were ever requested. They stay wanted while a client moves between coordinators. */
  readonly #loggedKinds: Set<EventKind> = new Set();
  readonly log: AttemptEventLog;

  constructor(log: AttemptEventLog) {
    this.log = log;
  }

  get isLogging(): boolean {
    return this.#loggedKinds.size > 0;
  }

  subscribe(subscriber: RunSubscriber, kinds: readonly EventKind[]): void {
    this.#subscribers.set(subscriber, new Set(kinds));
    for (const kind of kinds) if (provisionalKinds.includes(kind)) this.#loggedKinds.add(kind);
  }

  unsubscribe(subscriber: RunSubscriber): void {
    this.#subscribers.delete(subscriber);
  }

  /** The engine asks before it creates an event, so a refusal is logged as a gap. */
  wants(kind: EventKind): boolean {
    if (this.#loggedKinds.has(kind)) return true;
    if (provisionalKinds.includes(kind)) this.log.markSkipped(kind);
    for (const kinds of this.#subscribers.values()) if (kinds.has(kind)) return true;
    return false;
  }

  emit(emitted: RunEvent): void {
    const event = emitted.seq === 0 && this.isLogging ? this.log.append(emitted) : emitted;
    for (const [subscriber, kinds] of this.#subscribers) if (kinds.has(event.kind)) subscriber.event(event);
  }

  childLogChanged(attempt: number, parentRunId: string): void {
    this.hasChildLog = true;
    for (const subscriber of this.#subscribers.keys()) subscriber.childLogChanged?.(attempt, parentRunId);
  }

  waitingChanged(attempt: number, isWaiting: boolean): void {
    this.isWaiting = isWaiting;
    for (const subscriber of this.#subscribers.keys()) subscriber.waitingChanged?.(attempt, isWaiting);
  }

  /** Applies the backpressure of the slowest subscriber. */
  waitForCapacity(): Promise<void> | undefined {
    const waits: Promise<void>[] = [];
    for (const subscriber of this.#subscribers.keys()) {
      const wait = subscriber.waitForCapacity();
      if (wait) waits.push(wait);
    }
    return waits.length === 0 ? undefined : Promise.all(waits).then(() => undefined);
  }

  end(end: RunEnd): void {
    for (const subscriber of this.#subscribers.keys()) subscriber.end(end);
    this.#subscribers.clear();
    this.#loggedKinds.clear();
  }
}
