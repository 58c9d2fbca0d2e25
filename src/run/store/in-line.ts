/** How a run's record shows that it waits in a line or behind a pause, and which queries can leave such runs out. */

import { isTerminal, type RunState } from "../run-record.ts";
import type { RunQuery } from "./run-store-interface.ts";

/** The stored coordinator ID of a run that waits in a line. No process tracks such a run, and recovery skips it. */
export const inLine = "line";

export function isInLine({ status, coordinator }: Pick<RunState, "status" | "coordinator">): boolean {
  return status === "queued" && coordinator === inLine;
}

/** The stored coordinator ID of a run that is queued behind a paused one. Recovery skips it too. */
export const held = "held";

export function isHeld({ status, coordinator }: Pick<RunState, "status" | "coordinator">): boolean {
  return status === "queued" && coordinator === held;
}

/** Whether a store can answer the query from an index of the unfinished runs that are not in a line. */
export function skipsLines({ statuses, threadId, coordinator, skipQueuedBy }: Omit<RunQuery, "limit">): boolean {
  if (threadId !== undefined || !statuses || statuses.some(isTerminal)) return false;
  return !statuses.includes("queued") || (coordinator ?? inLine) !== inLine || skipQueuedBy?.includes(inLine) === true;
}
