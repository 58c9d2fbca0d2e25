/** Reads what a run's handle shows: its status, progress, questions and output. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import { visibleOutput } from "../../../engine/state/select-graph-output.ts";
import { AgentmaticError, type ErrorValue } from "../../../errors.ts";
import { readRejectionReason } from "../../../run/classify-run-end.ts";
import type { ProgressReport } from "../../../run/events/progress-event.ts";
import { isReplacedRun, replacedError } from "../../../run/run-places.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { shownStatus } from "../../../run/run-record.ts";
import { pendingInterrupts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { loadProgress } from "../../../storage/checkpoint/format/stored-progress.ts";
import { decodeOutput } from "../../../storage/checkpoint/read/load-run-result.ts";
import type { Saver, StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";
import { readUnhandledSignals } from "../../../storage/waits/messages/unhandled-signals.ts";
import { hasEnded, type RunInterrupt, type RunSnapshot } from "../../run-handle/submitted-run.ts";

/** Also returns the stored report, with its position. Throws `NotFound` if the output has been pruned. */
export async function readRunSnapshot(
  plan: Plan,
  saver: Saver,
  run: RunRecord,
  onlyResult = false,
): Promise<{ readonly snapshot: RunSnapshot; readonly report: ProgressReport | undefined }> {
  const { spec, state } = run;
  const status = shownStatus(state);
  const error = status === "cancelled" && isReplacedRun(run) ? replacedError : state.outcome?.error;
  const checkpointId = state.outcome?.checkpointId ?? undefined;
  const stored = await saver.get(spec.threadId, "", checkpointId);
  const report = stored && (await loadProgress(stored, spec.runId, (id) => saver.get(spec.threadId, "", id)));
  const snapshot: RunSnapshot = {
    status,
    ...(report && { progress: report.value }),
    interrupts: stored && status === "interrupted" ? listInterrupts(stored, error) : [],
    ...(hasEnded(status) && error && { error }),
    ...(hasEnded(status) && !onlyResult && (await readUnhandledSignals(saver, run))),
  };
  if (status !== "succeeded" || checkpointId === undefined) return { snapshot, report };
  if (!stored) throw new AgentmaticError("NotFound", "The run has succeeded, but its output has been pruned since.");
  return { snapshot: { ...snapshot, output: visibleOutput(plan, decodeOutput(stored)) }, report };
}

function listInterrupts(stored: StoredCheckpoint, rejection: ErrorValue | undefined): RunInterrupt[] {
  return pendingInterrupts(stored).map((interrupt) => {
    if (rejection?.details?.field !== `resume.${interrupt.id}`) return interrupt;
    return { ...interrupt, rejection: readRejectionReason(rejection) };
  });
}
