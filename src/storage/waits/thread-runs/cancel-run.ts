/** Cancels a run that has no attempt in progress but whose work is unfinished (P37). */

import type { ErrorValue } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { isHaltedRun } from "../../../run/errors/halting-refusals.ts";
import { reopenedState } from "../../../run/lifecycle/pause-transitions.ts";
import { addNote, cancelPause } from "../../../run/lifecycle/state-transitions.ts";
import { AuditWriter } from "../../../run/residency/audit/audit-writer.ts";
import { isReplacedRun, replacedError } from "../../../run/run-places.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { RunSummary } from "../../../run/run-summary.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { announceThreadChange } from "../thread-watchers.ts";
import { wakeRun } from "../wake-run.ts";
import { expectEndReports } from "./end-reports.ts";
import { needsCleanup } from "./needs-cleanup.ts";
import { readCurrentRun } from "./read-current-run.ts";

/**
 * Ends a paused or halted run as `cancelled`. If its graph has a cleanup handler, it wakes the run for `coordinator` instead, so that
 * a worker calls the handler. It reads no checkpoint, so any region may call it.
 *
 * Returns the stored record, or undefined if `run` is out of date.
 *
 * @param hasCleanup Set by a caller that has the graph itself. Without a cluster, the store does not know of the handler.
 */
export async function cancelPausedRun(
  saver: Saver,
  run: RunRecord,
  ports: Ports,
  coordinator: string | null,
  hasCleanup = false,
): Promise<RunRecord | undefined> {
  const { spec } = run;
  const atMs = ports.clock.wallMs();
  const paused = run.state.pause
    ? addNote(run, { cancelledAtPause: run.state.attempt }, atMs)
    : reopenedState(run, atMs);
  const from = { ...paused, revision: run.state.revision, cancelRequested: true, coordinator };
  await expectEndReports(saver, run, ports);
  if (hasCleanup || (await needsCleanup(saver, run))) return await wakeRun(saver, run, { coordinator, atMs, from });
  const state = cancelPause({ ...run, state: { ...from, outcome: run.state.outcome } }, cancellationErrorOf(run), atMs);
  if (spec.residency) await AuditWriter.forMaintenance(saver, ports).recordEnd({ spec, state }, "cancelled");
  const stored = await saver.waits.replaceRun(run, { state });
  if (stored) announceThreadChange(saver, spec.threadId);
  return stored;
}

/** Whether `cancelPausedRun` applies: the run is paused, or a refusal has halted it and no later input has replaced it. */
export async function isPausedOrHalted(saver: Saver, run: RunSummary): Promise<boolean> {
  if (run.state.pause) return true;
  return isHaltedRun(run) && (await readCurrentRun(saver, run.spec.threadId))?.spec.runId === run.spec.runId;
}

export function cancellationErrorOf(run: Pick<RunSummary, "state">): ErrorValue {
  return isReplacedRun(run) ? replacedError : { code: "Cancelled", message: "the run was cancelled" };
}
