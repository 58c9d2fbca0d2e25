/** A bounded event buffer for one local subscriber. A full buffer applies backpressure to the run. */
import { AgentmaticError } from "../../errors.ts";
import { AsyncQueue } from "../../run/events/async-queue.ts";
import type { SubscriptionOptions } from "../../run/events/delivery-options.ts";
import { backlogHighBytes, backlogLowBytes, eventBytes } from "../../run/events/event-backpressure.ts";
import { eventAfter, unpackTokens } from "../../run/events/packed-model-tokens.ts";
import {
  type EventKind,
  type EventNumber,
  hasProvisionalKind,
  maxUnreadBytes,
  type RunEvent,
} from "../../run/events/run-event.ts";

/** The run pauses at the high watermark of unread events and resumes at the low one. */
const highWatermark = 1_024;
const lowWatermark = 256;
/** The hard limit, at which the subscription fails. It leaves room for the rest of the superstep after a pause. */
export const maxUnreadEvents = 4_096;

export class SubscriberEventBuffer {
  readonly kinds: readonly EventKind[];
  readonly takesEarlyUpdates: boolean;
  readonly takesProvisional: boolean;
  /** True while it may have missed provisional events of the current attempt. It gets none until they are replayed. */
  needsReplay: boolean;
  /** True until it is known whether it has missed the provisional events of earlier attempts. */
  isLate: boolean;
  /** The last numbered event that it received. */
  lastNumber: EventNumber | undefined;
  readonly #queue: AsyncQueue<RunEvent> = new AsyncQueue(Number.MAX_SAFE_INTEGER);
  readonly #mergeTokens: boolean;
  readonly #packedTokens: boolean;
  readonly #backlog: PromiseWithResolvers<number | undefined> | undefined;
  #maxEvents = maxUnreadEvents;
  #pushedCount = 0;
  #bytes = 0;

  constructor(kinds: readonly EventKind[], options: SubscriptionOptions = {}) {
    this.kinds = kinds;
    this.takesEarlyUpdates = options.earlyUpdates ?? false;
    this.#mergeTokens = options.mergeTokens ?? false;
    this.#packedTokens = options.packedTokens ?? false;
    this.takesProvisional = hasProvisionalKind(kinds);
    this.needsReplay = this.takesProvisional;
    this.isLate = this.takesProvisional;
    if (this.#packedTokens && this.takesProvisional) this.#backlog = Promise.withResolvers();
  }

  /** See `RunHandle.backlog`. */
  get backlog(): Promise<number | undefined> | undefined {
    return this.#backlog?.promise;
  }

  endBacklog(): void {
    this.#backlog?.resolve(this.needsReplay ? undefined : this.#pushedCount);
  }

  /** Makes room for a replay, which arrives all at once. The byte limit still applies. */
  reserve(count: number): void {
    this.#maxEvents = Math.max(this.#maxEvents, maxUnreadEvents + count);
  }

  /** Ignores what the subscriber already has. Returns false if the buffer is full or the subscriber has left. */
  push(offered: RunEvent): boolean {
    const event = eventAfter(offered, this.lastNumber);
    if (!event) return true;
    const isFull = this.#queue.size >= this.#maxEvents || this.#bytes + eventBytes(event) > maxUnreadBytes;
    if (isFull || !this.#queue.push(event)) return false;
    this.lastNumber = event.stamp ?? this.lastNumber;
    this.#bytes += eventBytes(event);
    this.#pushedCount++;
    return true;
  }

  close(error?: AgentmaticError): void {
    this.endBacklog();
    this.#queue.close(error);
  }

  get isFull(): boolean {
    return this.#queue.size >= highWatermark || this.#bytes >= backlogHighBytes;
  }

  get hasRoom(): boolean {
    return this.#queue.size <= lowWatermark && this.#bytes <= backlogLowBytes;
  }

  /** Returns the single-use event stream. `changed` is called after each read and when the subscriber leaves. */
  events(changed: (left: boolean) => void): AsyncIterable<RunEvent> {
    return {
      [Symbol.asyncIterator]: () => {
        const events = this.#queue[Symbol.asyncIterator]();
        // Tokens stay packed until they are read, so that a burst takes little room in the buffer.
        let unpacked: Iterator<RunEvent> | undefined;
        return {
          next: async () => {
            for (;;) {
              const token = unpacked?.next();
              if (token && !token.done) return token;
              const next = await events.next();
              if (next.done) return next;
              this.#bytes -= eventBytes(next.value);
              changed(false);
              if (this.#packedTokens) return next;
              unpacked = unpackTokens(next.value, this.#mergeTokens).values();
            }
          },
          return: async () => {
            unpacked = undefined;
            this.close();
            changed(true);
            return (await events.return?.()) ?? { done: true, value: undefined };
          },
        };
      },
    };
  }
}

export function slowSubscriberError(runId: string): AgentmaticError {
  const text = `A subscriber of run ${runId} fell more than ${maxUnreadEvents} events or ${maxUnreadBytes} bytes behind. Read faster or request fewer event kinds.`;
  return new AgentmaticError("ResourceExhausted", text);
}
