/** A retry reopens a child's record, so the log tells its tries apart by the attempt at which the previous one ended. */

import { canRetry } from "../../../run/classify-run-end.ts";
import { writerIdsOf } from "../../../run/former-records.ts";
import { noteOf, type RunRecord } from "../../../run/run-record.ts";
import type { RunSummary } from "../../../run/run-summary.ts";
import type { Child } from "./child-log-state.ts";

/** Whether the run is still at the ending that the child's current try has to continue. */
export function awaitsRetry({ retryOf, isAdmitted }: Child, run: RunRecord): boolean {
  if (!retryOf || !canRetry(run.state.status)) return false;
  if (retryOf.attempt !== undefined) return run.state.attempt <= retryOf.attempt;
  return !isAdmitted && writerIdsOf(run).at(-1) === retryOf.runId;
}

/** Whether the run's admission or latest reopening began the child's current try. A caller may also retry a child directly. */
export function isCurrentTry({ retryOf }: Child, { state }: Pick<RunSummary, "state">): boolean {
  const { reopened } = noteOf(state);
  if (!retryOf || !reopened) return !retryOf && !reopened;
  return retryOf.attempt === undefined || reopened.attempt === retryOf.attempt + 1;
}
