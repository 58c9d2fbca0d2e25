/** A release before 0.9 stored each part of a run as a record of its own. What those parts wrote still names their IDs and tickets. */

import { noteOf, type RunRecord, type RunSpec, type RunState } from "./run-record.ts";

interface NotedRun {
  readonly spec: Pick<RunSpec, "runId">;
  readonly state: Pick<RunState, "history">;
}

/** Whether a checkpoint or wait with this run ID belongs to the run. */
export function isRunId({ spec, state }: NotedRun, runId: string | undefined): boolean {
  return runId === spec.runId || (noteOf(state).formerRecords?.some((former) => former.runId === runId) ?? false);
}

/** Returns the run's own ID and ticket, followed by its former ones in order. */
export function recordsOf(run: NotedRun & Pick<RunRecord, "ticket">): { runId: string; ticket: number }[] {
  return [{ runId: run.spec.runId, ticket: run.ticket }, ...(noteOf(run.state).formerRecords ?? [])];
}
