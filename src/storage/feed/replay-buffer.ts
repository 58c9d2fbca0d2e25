/** A run's most recent events, numbered from 1, with their size in bytes. */

import { readEarlyUpdate } from "../../run/events/early-task-updates.ts";
import type { EventStamp, RunEvent } from "../../run/events/run-event.ts";
import type { Position } from "./cursor.ts";

export interface BufferedEvent {
  readonly event: RunEvent;
  /** Undefined if the event cannot be rebuilt from the store. */
  readonly position: Position | undefined;
  /** Bytes of all earlier events, including dropped ones. */
  readonly offset: number;
}

/** Heap used by an entry apart from its data; about 550 bytes when measured on Node 24. */
const entryOverheadBytes = 600;

export function retainedBytes({ data, tokens }: RunEvent): number {
  return data.length + (tokens?.text.length ?? 0) + entryOverheadBytes;
}

export class ReplayBuffer {
  /** Number of the oldest buffered event. */
  first = 1;
  /** Number of the newest committed event; 0 if there was none. */
  lastCommitted = 0;
  /** Number of the newest dropped event that the store cannot rebuild; -1 if there was none. */
  lastLost = -1;
  /** That event's stamp, if it had one. */
  lastLostStamp: EventStamp | undefined;
  /** Events of commits up to this one may be missing, and must be read from the store. */
  floorSeq = 0;
  readonly #events: Map<number, BufferedEvent> = new Map();
  #appendedBytes = 0;

  /** Number that the next event will get. */
  get next(): number {
    return this.first + this.#events.size;
  }

  get bytes(): number {
    return this.bytesFrom(this.first);
  }

  /** Bytes buffered from event `number` on. */
  bytesFrom(number: number): number {
    const oldest = this.get(Math.max(number, this.first));
    return oldest ? this.#appendedBytes - oldest.offset : 0;
  }

  get(number: number): BufferedEvent | undefined {
    return this.#events.get(number);
  }

  append(event: RunEvent, position: Position | undefined): void {
    if (position) this.lastCommitted = this.next;
    this.#events.set(this.next, { event: detach(event), position, offset: this.#appendedBytes });
    this.#appendedBytes += retainedBytes(event);
  }

  dropBefore(number: number): void {
    for (; this.first < number; this.first++) {
      const { event, position } = this.#events.get(this.first)!;
      this.#events.delete(this.first);
      if (!position && !readEarlyUpdate(event)) {
        this.lastLost = this.first;
        this.lastLostStamp = event.stamp;
      }
      this.floorSeq = Math.max(this.floorSeq, event.seq);
    }
  }
}

/** A decoded event is a view of its network message, and would keep all of that message in memory. */
function detach(event: RunEvent): RunEvent {
  return event.data.buffer.byteLength > 2 * retainedBytes(event)
    ? { ...event, data: new Uint8Array(event.data) }
    : event;
}
