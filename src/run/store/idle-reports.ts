/**
 * The documents of webhooks and of `onRunEnd` are polled, in case the process that sees a run's end dies before it reports that. While
 * a run is idle, its documents are polled less and less often. Whoever wakes, reopens or ends such a run makes them due again.
 */

import { noteOf, type RunRecord, workingSinceMs } from "../run-record.ts";
import { isInLine } from "./in-line.ts";

export interface PolledReport {
  /** The number of delivery attempts so far. */
  readonly tries: number;
  readonly nextMs: number;
  /** Until this time, the run may be about to change, so the document must not be postponed. */
  readonly expectedUntilMs?: number | undefined;
}

/** How long a report is left to one process: at first to the run's coordinator, and then to the one that has begun it. */
export const reportLeaseMs = 30_000;
/** A document whose run was never accepted or reopened is deleted after this long. */
export const orphanMs = 3_600_000;
const maxIdleDelayMs = 86_400_000;

/** Returns when to look at an idle run again, or undefined if it must be polled. The delay is as long as the run has waited. */
export function nextIdleCheckMs(run: RunRecord, report: PolledReport, nowMs: number): number | undefined {
  const { state, active } = run;
  const isIdle = state.pause !== undefined || isInLine(state) || (state.status === "queued" && !active);
  if (!isIdle || nowMs < (report.expectedUntilMs ?? 0)) return undefined;
  const untilDueMs = (state.pause?.dueMs ?? Number.POSITIVE_INFINITY) - nowMs;
  return nowMs + Math.max(reportLeaseMs, Math.min(nowMs - workingSinceMs(run), untilDueMs, maxIdleDelayMs));
}

export function countReopenings({ state }: Pick<RunRecord, "state">): number {
  return noteOf(state).reopened?.count ?? 0;
}
