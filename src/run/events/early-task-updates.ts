/**
 * An early update reports a task whose writes are durable while its siblings still run. The superstep's commit reports
 * every task again, in task order, so that the store alone can rebuild the stream. Each reader drops the second copy.
 */
import type { RunEvent } from "./run-event.ts";

/** Says which committed event an early update anticipates. */
export interface EarlyUpdate {
  /** The thread's last commit when the task's writes were stored. */
  readonly baseSeq: number;
  /** The task's position in its superstep, from 1. */
  readonly nth: number;
}

const prefix = "early:";

/** Returns the `taskId` that marks an early update. Committed updates leave that field empty. */
export function earlyUpdateId({ baseSeq, nth }: EarlyUpdate): string {
  return `${prefix}${baseSeq}:${nth}`;
}

export function readEarlyUpdate({ kind, taskId }: RunEvent): EarlyUpdate | undefined {
  // A durable call's ID starts with the run ID, which callers choose, but it always contains "|".
  if (kind !== "updates" || !taskId.startsWith(prefix) || taskId.includes("|")) return undefined;
  const [baseSeq = 0, nth = 0] = taskId.slice(prefix.length).split(":").map(Number);
  return { baseSeq, nth };
}

/** Removes the mark. The event gets a commit number, because no `retract` withdraws it. */
export function toPlainUpdate(event: RunEvent, { baseSeq }: EarlyUpdate): RunEvent {
  return { ...event, seq: baseSeq, taskId: "" };
}

/** Delivers each update once to a reader that follows a run from its start. */
export class UpdateDeduplicator {
  /** The tasks that were reported early and whose superstep has not committed yet. */
  readonly #delivered: Set<string> = new Set();
  #seq = 0;
  #nth = 0;

  /** Returns the event to deliver, or undefined for a duplicate. */
  filter(event: RunEvent): RunEvent | undefined {
    const early = readEarlyUpdate(event);
    if (early) {
      const key = `${early.nth}/${event.ns}`;
      // A replay from the store can overtake an early update.
      if (early.baseSeq < this.#seq || this.#delivered.has(key)) return undefined;
      this.#delivered.add(key);
      return toPlainUpdate(event, early);
    }
    if (event.kind !== "updates" || event.seq === 0) return event;
    this.#nth = event.seq === this.#seq ? this.#nth + 1 : 1;
    this.#seq = event.seq;
    return this.#delivered.delete(`${this.#nth}/${event.ns}`) ? undefined : event;
  }
}
