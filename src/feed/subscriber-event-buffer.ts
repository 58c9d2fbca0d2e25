/** A bounded event buffer for one local subscriber. A full buffer applies backpressure to the run. */
import { AgentmaticError } from "../errors.ts";
import { AsyncQueue } from "../run/events/async-queue.ts";
import type { SubscriptionOptions } from "../run/events/delivery-options.ts";
import { backlogHighBytes, backlogLowBytes, eventBytes } from "../run/events/event-backpressure.ts";
import { unpackTokens } from "../run/events/packed-model-tokens.ts";
import { type EventKind, maxUnreadBytes, type RunEvent } from "../run/events/run-event.ts";

/** The run pauses at the high watermark of unread events and resumes at the low one. */
const highWatermark = 1_024;
const lowWatermark = 256;
/** The hard limit, at which the subscription fails. It leaves room for the rest of the superstep after a pause. */
export const maxUnreadEvents = 4_096;

export class SubscriberEventBuffer {
  readonly kinds: ReadonlySet<EventKind>;
  readonly takesEarlyUpdates: boolean;
  readonly #queue: AsyncQueue<RunEvent> = new AsyncQueue(maxUnreadEvents);
  readonly #mergeTokens: boolean;
  #bytes = 0;

  constructor(kinds: readonly EventKind[], { mergeTokens = false, earlyUpdates = false }: SubscriptionOptions = {}) {
    this.takesEarlyUpdates = earlyUpdates;
    this.#mergeTokens = mergeTokens;
    this.kinds = new Set(kinds);
  }

  /** Returns false if the buffer is full or the subscriber has left. */
  push(event: RunEvent): boolean {
    if (this.#bytes + eventBytes(event) > maxUnreadBytes || !this.#queue.push(event)) return false;
    this.#bytes += eventBytes(event);
    return true;
  }

  close(error?: AgentmaticError): void {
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
              unpacked = unpackTokens(next.value, this.#mergeTokens).values();
            }
          },
          return: async () => {
            unpacked = undefined;
            this.#queue.close();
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
