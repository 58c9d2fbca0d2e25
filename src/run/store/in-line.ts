/**
 * A queued run normally stores the ID of the coordinator that tracks it in memory, and recovery adopts the run if that coordinator dies. A
 * run that may wait for long stores one of the reserved IDs below instead. No coordinator tracks it and recovery skips it, so a large
 * backlog costs neither memory nor scans.
 */

import { isTerminal, type RunState } from "../run-record.ts";
import type { RunQuery } from "./run-store-interface.ts";

/** Marks a run that waits in a line, the queue for a permit of a key, concurrency limit or throttle. `gate.ts` sets it. */
export const inLine = "line";

export function isInLine({ status, coordinator }: Pick<RunState, "status" | "coordinator">): boolean {
  return status === "queued" && coordinator === inLine;
}

/** Marks a run that is queued on its thread behind a paused run. `HeldInput` sets it, and starts the run when the thread is free. */
export const held = "held";

export function isHeld({ status, coordinator }: Pick<RunState, "status" | "coordinator">): boolean {
  return status === "queued" && coordinator === held;
}

/**
 * Stores keep an index of the queued and running runs that leaves out those in a line. Returns whether that index has every run that the
 * query needs. The query must ask for no other status, and exclude lines by its statuses, its `coordinator` or `skipQueuedBy`.
 */
export function skipsLines({ statuses, threadId, coordinator, skipQueuedBy }: Omit<RunQuery, "limit">): boolean {
  if (threadId !== undefined || !statuses || statuses.some(isTerminal)) return false;
  return !statuses.includes("queued") || (coordinator ?? inLine) !== inLine || skipQueuedBy?.includes(inLine) === true;
}
