/** A bounded buffer between an in-process run and its event consumer. It applies backpressure to the run. */
import { AgentmaticError } from "../../errors.ts";
import { AsyncQueue } from "../../run/events/async-queue.ts";
import type { SubscriptionOptions } from "../../run/events/delivery-options.ts";
import { readEarlyUpdate } from "../../run/events/early-task-updates.ts";
import { EventBacklog, eventBytes, waitForBoth } from "../../run/events/event-backpressure.ts";
import { maxUnreadBytes, type RunEvent } from "../../run/events/run-event.ts";

const maxBufferedEvents = 1_024;

export class EventBuffer {
  readonly #queue: AsyncQueue<RunEvent> = new AsyncQueue(maxBufferedEvents);
  /** Settles when the queue has accepted the last event or the consumer has stopped reading. */
  #lastSend: Promise<void> | undefined;
  readonly #backlog: EventBacklog = new EventBacklog();
  readonly #takesEarlyUpdates: boolean;

  constructor({ earlyUpdates = false }: SubscriptionOptions = {}) {
    this.#takesEarlyUpdates = earlyUpdates;
  }

  /** Buffers an event. If the unread events exceed the byte limit, the stream fails but the run continues. */
  readonly emit = (event: RunEvent): void => {
    if (this.#queue.closed || (!this.#takesEarlyUpdates && readEarlyUpdate(event))) return;
    this.#backlog.add(eventBytes(event));
    if (this.#backlog.bytes > maxUnreadBytes) {
      const text = `Stream closed: over ${maxUnreadBytes} bytes of events were not read. Consume the stream faster or request fewer stream modes.`;
      this.#queue.close(new AgentmaticError("ResourceExhausted", text));
      this.#backlog.clear();
      return;
    }
    this.#lastSend = this.#queue.send(event).catch(() => undefined);
  };

  readonly backpressure = (): Promise<void> | undefined =>
    waitForBoth(this.#lastSend, this.#queue.closed ? undefined : this.#backlog.waitForCapacity());

  /** Yields the buffered events. Supports only one consumer. */
  async *events(): AsyncGenerator<RunEvent, void> {
    try {
      for await (const event of this.#queue) {
        this.#backlog.take(eventBytes(event));
        yield event;
      }
    } finally {
      this.#backlog.clear();
    }
  }

  /** Closes the buffer after the run has ended, without dropping the last superstep's events. */
  async close(): Promise<void> {
    await this.#lastSend;
    this.#queue.close();
  }
}
