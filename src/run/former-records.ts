/** Before release 0.9, each part of a run had an ID of its own. The checkpoints of a migrated run still name those IDs. */

import { noteOf, type RunSpec, type RunState } from "./run-record.ts";

interface NotedRun {
  readonly spec: Pick<RunSpec, "runId">;
  readonly state: Pick<RunState, "history">;
}

/** Returns every ID under which the run may have written, oldest first. */
export function writerIdsOf({ spec, state }: NotedRun): string[] {
  return [spec.runId, ...(noteOf(state).formerRecords ?? []).map(({ runId }) => runId)];
}

/** Whether the `runId` of a checkpoint or a thread's head stands for this run. */
export function isWriter({ spec, state }: NotedRun, writerId: string | null | undefined): boolean {
  return spec.runId === writerId || noteOf(state).formerRecords?.some(({ runId }) => runId === writerId) === true;
}
