/** Queues webhook deliveries per receiver, so that an unresponsive receiver does not delay the others. */
import type { BackoffPolicy } from "../../util/backoff.ts";

const maxConcurrentPerReceiver = 4;
/** Limits on active receivers and on total deliveries. The next poll picks up any excess. */
const maxReceivers = 64;
const maxDeliveries = 10_000;

interface ReceiverQueue {
  inFlight: number;
  /** Waiting deliveries in arrival order. */
  readonly ids: Set<string>;
}

/** The delays double from 5 seconds to 4 hours, and add up to about 26 hours. */
export const maxDeliveryAttempts = 18;
export const deliveryBackoff: BackoffPolicy = { initialMs: 5_000, maxMs: 4 * 60 * 60 * 1_000, jitter: [0.75, 1.25] };

export class DeliveryQueue {
  readonly #deliver: (id: string) => Promise<void>;
  readonly #queues: Map<string, ReceiverQueue> = new Map();
  /** All queued and in-flight deliveries. */
  readonly #ids: Set<string> = new Set();
  #closed = false;

  /** `deliver` must never reject. */
  constructor(deliver: (id: string) => Promise<void>) {
    this.#deliver = deliver;
  }

  /** Does nothing if the delivery is already queued or in flight, or if the queue is full. */
  add(receiver: string, id: string): void {
    if (this.#closed || this.#ids.has(id) || this.#ids.size >= maxDeliveries) return;
    let queue = this.#queues.get(receiver);
    if (!queue) {
      if (this.#queues.size >= maxReceivers) return;
      queue = { inFlight: 0, ids: new Set() };
      this.#queues.set(receiver, queue);
    }
    this.#ids.add(id);
    queue.ids.add(id);
    if (queue.inFlight < maxConcurrentPerReceiver) void this.#drain(receiver, queue);
  }

  /** Stops starting queued deliveries. */
  close(): void {
    this.#closed = true;
  }

  async #drain(receiver: string, queue: ReceiverQueue): Promise<void> {
    queue.inFlight++;
    for (const id of queue.ids) {
      if (this.#closed) break;
      queue.ids.delete(id);
      await this.#deliver(id);
      this.#ids.delete(id);
    }
    if (--queue.inFlight === 0) this.#queues.delete(receiver);
  }
}
