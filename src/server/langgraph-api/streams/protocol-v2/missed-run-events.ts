/**
 * A client reconnects without a cursor, so it looks like a new one. On a busy thread a new client must not get the finished
 * runs, but a returning `useStream` may have missed the end of one. These events serve the second and are ignored by the first.
 */
import { isObject } from "../../../../run/request/field-validators.ts";
import type { SequencedEvent } from "./event-encoder.ts";

/** Whether these are the channels of the connection on which `useStream` awaits the end of the run that it submitted. */
export function isLifecycleWatcher(channels: readonly string[]): boolean {
  return channels.join() === "lifecycle,input";
}

/** Whether this is the filter of the connection from which `useStream` builds its messages. */
export function isMessageView(channels: readonly string[], depth: number): boolean {
  return Number.isFinite(depth) && ["values", "checkpoints", "messages"].every((name) => channels.includes(name));
}

/** Whether the client may be `thread.messages`, whose text no later event or state can correct. */
export function onlyAppendsText(channels: readonly string[]): boolean {
  return channels.includes("messages") && !channels.includes("checkpoints");
}

/**
 * Returns a filter for the events that continue these messages. Each start becomes an event without effect that keeps its ID,
 * so a client that does not have the message ignores it, also in a later replay.
 */
export function continuationsOf(ids: readonly string[]): (event: SequencedEvent) => SequencedEvent[] {
  const callIds = new Set<unknown>();
  return (event) => {
    const { method, data } = event;
    if (method !== "messages" || !isObject(data)) return [];
    if (data.event !== "message-start") return callIds.has(data.run_id) ? [event] : [];
    if (!ids.includes(String(data.id))) return [];
    callIds.add(data.run_id);
    return [{ ...event, data: { event: "usage", run_id: data.run_id } }];
  };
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
