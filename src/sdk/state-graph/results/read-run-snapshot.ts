/** Reads the current state of a chain of runs. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import { visibleOutput } from "../../../engine/state/select-graph-output.ts";
import { AgentmaticError, type ErrorValue } from "../../../errors.ts";
import { isHeldRun, isRejectedAnswer, linkKindOf, submittedRunId } from "../../../run/chain-links.ts";
import type { ProgressReport } from "../../../run/events/progress-event.ts";
import { isTerminal, type RunRecord, type RunStatus } from "../../../run/run-record.ts";
import { pendingInterrupts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { readProgress } from "../../../storage/checkpoint/format/stored-progress.ts";
import { decodeOutput } from "../../../storage/checkpoint/read/load-run-result.ts";
import type { Saver, StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";
import {
  mayChangeThread,
  readCurrentRun,
  readLastAdmitted,
  readLatestRun,
  readThreadRuns,
} from "../../../storage/waits/chain/read-chain.ts";
import { hasEnded, type RunInterrupt, type RunSnapshot } from "../../run-handle/submitted-run.ts";

/** What the run records alone say about a chain. */
export interface RunStanding {
  readonly latest: RunRecord;
  readonly status: RunStatus;
  readonly error?: ErrorValue | undefined;
  /** The error of an answer that has been rejected since `latest` paused. */
  readonly rejection?: ErrorValue | undefined;
}

const replacedError: ErrorValue = {
  code: "Cancelled",
  message: "New input on the run's thread has replaced it while it was waiting.",
  details: { reason: "replaced" },
};

export async function readRunStanding(saver: Saver, run: RunRecord): Promise<RunStanding> {
  const latest = await readLatestRun(saver, run);
  const { spec, state, ticket } = latest;
  if (isHeldRun(latest)) return { latest, status: "queued" };
  if (state.status !== "interrupted") return { latest, status: state.status, error: state.outcome?.error };
  const last = (await readLastAdmitted(saver, spec.threadId)) ?? lastOf(await readThreadRuns(saver, spec.threadId));
  if (!last || last.ticket <= ticket) return { latest, status: "interrupted" };
  // A busy loop often wakes between the two reads above. Finding its current run would list all of its rounds.
  const hasWoken = linkKindOf(last.spec) === "wake" && submittedRunId(last.spec) === submittedRunId(spec);
  if (hasWoken && mayChangeThread(last)) return { latest, status: "interrupted" };
  const current = await readCurrentRun(saver, spec.threadId);
  // Input that has not ended may yet be held behind the wait.
  const isReplaced =
    current &&
    current.ticket > ticket &&
    isTerminal(current.state.status) &&
    submittedRunId(current.spec) !== submittedRunId(spec);
  if (isReplaced) return { latest, status: "cancelled", error: replacedError };
  return { latest, status: "interrupted", rejection: isRejectedAnswer(last) ? last.state.outcome?.error : undefined };
}

/** Also returns the stored report, with its position. Throws `NotFound` if the output has been pruned. */
export async function readRunSnapshot(
  plan: Plan,
  saver: Saver,
  { latest: { spec, state }, status, error, rejection }: RunStanding,
): Promise<{ readonly snapshot: RunSnapshot; readonly report: ProgressReport | undefined }> {
  const checkpointId = state.outcome?.checkpointId ?? undefined;
  const stored = await saver.get(spec.threadId, "", checkpointId);
  const report = stored && readProgress(stored.writes, submittedRunId(spec));
  const snapshot: RunSnapshot = {
    status,
    ...(report && { progress: report.value }),
    interrupts: stored && status === "interrupted" ? listInterrupts(stored, rejection) : [],
    ...(hasEnded(status) && error && { error }),
  };
  if (status !== "succeeded" || checkpointId === undefined) return { snapshot, report };
  if (!stored) throw new AgentmaticError("NotFound", "The run has succeeded, but its output has been pruned since.");
  return { snapshot: { ...snapshot, output: visibleOutput(plan, decodeOutput(stored)) }, report };
}

function listInterrupts(stored: StoredCheckpoint, rejection: ErrorValue | undefined): RunInterrupt[] {
  return pendingInterrupts(stored).map((interrupt) => {
    const field = `resume.${interrupt.id}`;
    if (rejection?.details?.field !== field) return interrupt;
    return { ...interrupt, rejection: rejection.message.replace(`${field}: `, "") };
  });
}

function lastOf(runs: readonly RunRecord[]): RunRecord | undefined {
  return runs.toSorted((a, b) => a.ticket - b.ticket).at(-1);
}
