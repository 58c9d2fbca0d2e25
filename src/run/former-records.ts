/** Before release 0.9, each part of a run had an ID of its own. The checkpoints of a migrated run still name those IDs. */

import { invalid } from "../errors.ts";
import { type FormerRecord, noteOf, type RunRecord, type RunSpec, type RunState } from "./run-record.ts";

interface NotedRun {
  readonly spec: Pick<RunSpec, "runId">;
  readonly state: Pick<RunState, "history">;
}

/** A record with `retried` also has the message of the error that had ended the one before it, because their checkpoints lack it. */
export type FormerRetry = FormerRecord & { readonly failure?: string };

/** Returns every ID under which the run may have written, oldest first. */
export function writerIdsOf({ spec, state }: NotedRun): string[] {
  return [spec.runId, ...(noteOf(state).formerRecords ?? []).map(({ runId }) => runId)];
}

/** Whether the `runId` of a checkpoint or a thread's head stands for this run. */
export function isWriter({ spec, state }: NotedRun, writerId: string | null | undefined): boolean {
  return spec.runId === writerId || noteOf(state).formerRecords?.some(({ runId }) => runId === writerId) === true;
}

/** Returns the run's own ID and ticket, followed by its former ones in order. */
export function recordsOf({
  spec,
  state,
  ticket,
}: Omit<RunRecord, "spec"> & { readonly spec: Pick<RunSpec, "runId" | "createdAtMs"> }): FormerRecord[] {
  return [{ runId: spec.runId, ticket, atMs: spec.createdAtMs }, ...(noteOf(state).formerRecords ?? [])];
}

/** Returns the ticket that the run's attempts put on what they store, so that it sorts after what its former records stored. */
export function lastTicketOf({ state, ticket }: Pick<RunRecord, "state" | "ticket">): number {
  return noteOf(state).formerRecords?.at(-1)?.ticket ?? ticket;
}

/** Returns the ID of the submission or resume that a former record followed. Any other ID stays as it is. */
export function requestIdOf(recordId: string): string {
  return recordId.replace(/(~wake[1-9]\d*|~retry)+$/, "");
}

/** Throws `InvalidArgument` for an ID that would be mistaken for that of a former record. */
export function checkChosenRunId(runId: string | undefined): void {
  if (typeof runId === "string" && requestIdOf(runId) !== runId)
    throw invalid("runId", 'must not end in "~retry", or in "~wake" and a number; these endings are reserved');
}
