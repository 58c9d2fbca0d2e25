/** Finds the run that stands for a thread's work. */

import { AgentmaticError } from "../../../errors.ts";
import { isAnswerRejection } from "../../../run/classify-run-end.ts";
import { isWriter } from "../../../run/former-records.ts";
import { zoneOf } from "../../../run/ids.ts";
import { awaitsItsTurn, isEnding, isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { listThreadRuns, type RunStore } from "../../../run/store/run-store-interface.ts";
import type { ThreadHead } from "../../../run/store/thread-claim-types.ts";
import type { Saver } from "../../checkpoint/saver.ts";

/** Returns the run that a resume of the thread would continue. */
export async function readCurrentRun(saver: Saver, threadId: string): Promise<RunRecord | undefined> {
  const last = await readLastAdmitted(saver, threadId);
  if (last && last.spec.kind !== "update" && (last.state.pause ? !awaitsItsTurn(last.state) : hasSucceeded(last)))
    return last;
  const runs = await readThreadRuns(saver, threadId);
  return currentRunOf(runs, runs.some(endedWithoutCheckpoint) ? await saver.head(threadId) : undefined);
}

/** Like `readCurrentRun`, except that it ignores input which is queued, or has yet to pause or end. */
export async function readPreviousRun(saver: Saver, threadId: string): Promise<RunRecord | undefined> {
  const runs = (await readThreadRuns(saver, threadId)).filter(({ state }) => isTerminal(state.status) || state.woken);
  return currentRunOf(runs, runs.some(endedWithoutCheckpoint) ? await saver.head(threadId) : undefined);
}

/**
 * Returns the run that has begun and not ended, or else the newest that has changed the thread or is about to. Without `head`, it
 * skips a run that ended between two attempts.
 */
export function currentRunOf(runs: readonly RunRecord[], head?: ThreadHead): RunRecord | undefined {
  const ordered = runs
    .filter(({ spec, state }) => spec.kind !== "update" && !awaitsItsTurn(state))
    .sort((a, b) => a.ticket - b.ticket);
  const hasChanged = (run: RunRecord) =>
    mayChangeThread(run) || (endedWithoutCheckpoint(run) && hasCommitted(run, runs, head));
  return (
    ordered.find(({ state }) => state.pause ?? (state.woken && !isEnding(state.status))) ?? ordered.findLast(hasChanged)
  );
}

/** False for a run that ended before it started, for input that was never applied, and for a rejected answer. */
export function mayChangeThread({ spec, state: { status, base, outcome, woken } }: RunRecord): boolean {
  if (!isEnding(status)) return true;
  if (status === "succeeded") return !outcome?.skipped;
  if (base === undefined) return false;
  if (status === "dead" || woken) return true;
  if (!outcome?.checkpointId) return false;
  return outcome.checkpointId !== base || (spec.kind === "resume" && !isAnswerRejection(outcome.error));
}

/** Compares the checkpoint that the run started from with the one that the next run started from, or else with the thread's head. */
function hasCommitted(run: RunRecord, runs: readonly RunRecord[], head: ThreadHead | undefined): boolean {
  const { spec, state, ticket } = run;
  const later = runs.filter((other) => other.ticket > ticket).sort((a, b) => a.ticket - b.ticket);
  // After a gap in the tickets, a run that retention has deleted may have made the change.
  const next = later.find((other, index) => startedFromHead(other) && other.ticket === ticket + index + 1);
  if (next && spec.fromCheckpointId === undefined) return next.state.base !== state.base;
  // A fork's base was not the head, so only a later base that is named `RUN.STEP` after the fork shows its commit.
  return isWriter(run, head?.runId) || later.some((other) => isWriter(run, other.state.base?.replace(/\.[^.]*$/, "")));
}

function startedFromHead({ spec, state }: RunRecord): boolean {
  return state.base !== undefined && spec.fromCheckpointId === undefined;
}

function hasSucceeded(run: RunRecord): boolean {
  return run.state.status === "succeeded" && mayChangeThread(run);
}

/** True for a run that was cancelled or failed after its worker had died. Its outcome does not say whether it committed anything. */
function endedWithoutCheckpoint({ state: { status, base, outcome } }: RunRecord): boolean {
  return (status === "failed" || status === "cancelled") && base !== undefined && !outcome?.checkpointId;
}

/** It leaves out an old record that cannot be decrypted, which must not block the thread. */
export function readThreadRuns(saver: RunStore, threadId: string): Promise<RunRecord[]> {
  return listThreadRuns(saver, threadId, { strict: false });
}

/** Finds a thread's newest run through the search index, without reading all of its runs. Returns undefined if there is no index. */
export async function readLastAdmitted(saver: Saver, threadId: string): Promise<RunRecord | undefined> {
  const { searchIndex } = saver.zones?.get(zoneOf(threadId)) ?? saver;
  try {
    const [thread] = (await searchIndex?.threads({ threadId, terms: [], limit: 1 })) ?? [];
    return thread?.lastRunId === undefined ? undefined : await saver.getRun(thread.lastRunId);
  } catch (thrown) {
    // The index has not been built, or the record cannot be decrypted.
    if (AgentmaticError.is(thrown, "FailedPrecondition", "DataLoss")) return undefined;
    throw thrown;
  }
}
