/** Fans out one run's events to its subscribers. */
import type { EventKind, RunEvent } from "../../run/events/run-event.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";

export interface RunSubscriber {
  event(event: RunEvent): void;
  end(end: RunEnd): void;
  /** Returns a promise that resolves once the subscriber has room, or undefined if it has room now. */
  waitForCapacity(): Promise<void> | undefined;
}

export class RunEventPublisher {
  readonly #subscribers: Map<RunSubscriber, ReadonlySet<EventKind>> = new Map();

  subscribe(subscriber: RunSubscriber, kinds: readonly EventKind[]): void {
    this.#subscribers.set(subscriber, new Set(kinds));
  }

  unsubscribe(subscriber: RunSubscriber): void {
    this.#subscribers.delete(subscriber);
  }

  wants(kind: EventKind): boolean {
    for (const kinds of this.#subscribers.values()) if (kinds.has(kind)) return true;
    return false;
  }

  emit(event: RunEvent): void {
    for (const [subscriber, kinds] of this.#subscribers) if (kinds.has(event.kind)) subscriber.event(event);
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
  }
}
