/** Finds the waits in a checkpoint, and decides which of them are over. */

import {
  pendingInterrupts,
  readInterrupts,
  type StoredInterrupt,
  type Wait,
} from "../checkpoint/decode-stored-interrupts.ts";
import type { StoredCheckpoint } from "../checkpoint/saver.ts";
import type { StoredSignal } from "./signal-inbox.ts";

export type WaitInterrupt = StoredInterrupt & { readonly wait: Wait };

/** A wait that has received `signal`, or else has run out of time. */
export interface EndedWait {
  readonly id: string;
  readonly wait: Wait;
  readonly signal?: StoredSignal;
}

/** Returns the waits that the checkpoint's tasks raised last, including those that have ended since. */
export function raisedWaits({ writes }: Pick<StoredCheckpoint, "writes">): WaitInterrupt[] {
  return writes
    .filter(({ kind }) => kind === "interrupt")
    .flatMap(readInterrupts)
    .filter((interrupt): interrupt is WaitInterrupt => interrupt.wait !== undefined);
}

export function pendingWaits(stored: StoredCheckpoint | undefined): WaitInterrupt[] {
  const raised = stored ? raisedWaits(stored) : [];
  if (!stored || raised.length === 0) return [];
  const pending = new Set(pendingInterrupts(stored).map(({ id }) => id));
  return raised.filter(({ id }) => pending.has(id));
}

/**
 * Gives each wait the oldest matching signal that no other has taken. A signal counts by when it was sent, so the result
 * is the same if the thread is woken late.
 */
export function selectEndedWaits(
  waits: readonly WaitInterrupt[],
  signals: readonly StoredSignal[],
  nowMs: number,
): EndedWait[] {
  const available = [...signals];
  return waits.flatMap(({ id, wait }): EndedWait[] => {
    const { untilMs = Number.POSITIVE_INFINITY } = wait;
    const index = available.findIndex(({ name, sentAtMs }) => name === wait.signal && sentAtMs <= untilMs);
    if (index >= 0) return [{ id, wait, signal: available.splice(index, 1)[0]! }];
    return untilMs <= nowMs ? [{ id, wait }] : [];
  });
}

export function awaitsSignal(waits: readonly WaitInterrupt[]): boolean {
  return waits.some(({ wait }) => wait.kind === "signal");
}

/** Returns infinity if none of the waits has a time limit. */
export function earliestWakeMs(waits: readonly WaitInterrupt[]): number {
  return waits.reduce((earliest, { wait }) => Math.min(earliest, wait.untilMs ?? earliest), Number.POSITIVE_INFINITY);
}
