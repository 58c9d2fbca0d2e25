/**
 * A client reconnects without a cursor, so it looks like a new one. On a busy thread a new client must not get the finished
 * runs, but a returning `useStream` may have missed the end of one. These events serve the second and are ignored by the first.
 */
import { isObject } from "../../../run/request/field-validators.ts";
import type { SequencedEvent } from "./event-encoder.ts";

/** Whether these are the channels of the connection on which `useStream` awaits the end of the run that it submitted. */
export function isLifecycleWatcher(channels: readonly string[]): boolean {
  return channels.join() === "lifecycle,input";
}

/** Whether this is the filter of the connection from which `useStream` builds its messages. */
export function isMessageView(channels: readonly string[], depth: number): boolean {
  return Number.isFinite(depth) && ["values", "checkpoints", "messages"].every((name) => channels.includes(name));
}

/**
 * Selects the events that give an open message its final content. The SDK ignores them for any other message. They get IDs
 * of their own, or the client would drop them from a later replay of the whole run.
 */
export function selectMessageEnds(events: readonly SequencedEvent[]): SequencedEvent[] {
  return events
    .filter(({ method, data }) => method === "messages" && isObject(data) && String(data.event).endsWith("-finish"))
    .map((event) => ({ ...event, key: `${event.key}.missed` }));
}
