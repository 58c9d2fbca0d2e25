import { createParser, type EventSourceMessage } from "eventsource-parser";
import { systemPorts } from "../ports.ts";
import { orTimeout } from "./stream-keepalive.ts";

/** A heartbeat, which is a comment, has no fields. */
export type ServerEvent = Partial<EventSourceMessage>;

export interface ServerEvents extends AsyncIterableIterator<ServerEvent> {
  /** Cancels the body. Unlike a generator's, it does not wait for a pending read. */
  return(): Promise<IteratorResult<ServerEvent>>;
}

/** Parses server-sent events, and drops a partial last one. The events also end after `maxSilenceMs` without any bytes. */
export function readServerEvents(body: Response["body"], maxSilenceMs?: number): ServerEvents {
  const reader = body?.getReader();
  const decoder = new TextDecoder();
  const parsed: ServerEvent[] = [];
  const parser = createParser({ onEvent: (event) => parsed.push(event), onComment: () => parsed.push({}) });
  const events: ServerEvents = {
    [Symbol.asyncIterator]: () => events,
    async next() {
      while (parsed.length === 0) {
        const reading = reader?.read();
        const chunk = await (reading && maxSilenceMs ? orTimeout(reading, systemPorts.timers, maxSilenceMs) : reading);
        if (!chunk || chunk.done) return await events.return();
        parser.feed(decoder.decode(chunk.value, { stream: true }));
      }
      return { done: false, value: parsed.shift()! };
    },
    async return() {
      reader?.cancel().catch(() => undefined);
      return { done: true, value: undefined };
    },
  };
  return events;
}
