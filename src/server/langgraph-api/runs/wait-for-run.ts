/** Waits for the end of one request, which is earlier than its run's end if a resume follows it. */

import { sleep } from "../../../ports.ts";
import type { RunResult, WaitOptions } from "../../../run/api/runs-api.ts";
import { isServerShutdown } from "../../runs-service/detect-disconnect-or-shutdown.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound, notFound } from "../request/api-errors.ts";
import { type ClientRun, isCurrentRequest, keepReplacedPause, readClientRun, recordIdOf } from "./client-runs.ts";
import type { FoundRun } from "./find-runs.ts";
import { isQuestion } from "./is-question.ts";
import { detailsOf } from "./run-views.ts";

const minPollMs = 20;
const maxPollMs = 500;

/** A delayed run must have been admitted. */
export async function waitForRun(
  call: ApiCall,
  found: FoundRun,
  options: Pick<WaitOptions, "output" | "onDisconnect">,
  signal?: AbortSignal,
): Promise<RunResult> {
  let run = await waitForTurn(call, found, options, signal);
  for (let until = firstStop(run); isCurrentRequest(run); until = "question") {
    const result = await call.runs.wait(recordIdOf(run), { ...options, until }, signal);
    run = await refreshAfter(call, run, result);
    if (isOwnResult(run, result) && (until === "question" || !onlyWaits(result))) return toOwnResult(run, result);
  }
  // An attempt that was woken for the resume can pause again without having applied it.
  if (run.resume?.stage === "waiting") return await waitForRun(call, run, options, signal);
  return await readPastResult(call, run);
}

/** Resolves once the run has taken up the request, or never will. */
export async function waitForTurn(
  call: ApiCall,
  found: FoundRun,
  { onDisconnect }: Pick<WaitOptions, "onDisconnect">,
  signal: AbortSignal | undefined,
): Promise<FoundRun> {
  let run = found.schedule ? await refresh(call, found) : found;
  try {
    for (let delayMs = minPollMs; run.resume?.stage === "waiting"; delayMs = Math.min(maxPollMs, delayMs * 2)) {
      await sleep(call.ports.timers, delayMs, signal);
      run = await refresh(call, run);
    }
    return run;
  } catch (thrown) {
    if (onDisconnect === "cancel" && signal?.aborted && !isServerShutdown(signal))
      await call.resumesOf(run.threadId).withdraw(run.runId);
    throw thrown;
  }
}

/** A run that refuses a resume returns to its pause, which need not be a question. */
export function firstStop({ resume }: FoundRun): "pause" | "question" {
  return resume ? "pause" : "question";
}

/** Whether the run has paused only for sleeps, signals or children. */
export function onlyWaits({ run, interrupts }: RunResult): boolean {
  return run.status === "interrupted" && interrupts.length > 0 && !interrupts.some(isQuestion);
}

/** Reads the request again, unless it is a submission of this API whose result shows no sign of a resume. */
export async function refreshAfter(call: ApiCall, run: FoundRun, { run: ended }: RunResult): Promise<FoundRun> {
  const isSubmission = !run.resume && detailsOf(run).ordinal !== undefined;
  return isSubmission && !ended.answer && !ended.error && !ended.rejection ? run : await refresh(call, run);
}

export async function refresh(call: ApiCall, { runId }: FoundRun): Promise<ClientRun> {
  const run = await readClientRun(call, runId);
  if (!run) throw notFound("Run", runId);
  return run;
}

/** A result also belongs to a request whose question has been answered since. It then still has that question. */
export function isOwnResult(run: FoundRun, { run: ended }: RunResult): boolean {
  if (!run.successor) return isCurrentRequest(run);
  return ended.status === run.status && ended.checkpointId === run.checkpointId;
}

export function toOwnResult({ runId }: FoundRun, result: RunResult): RunResult {
  return {
    ...result,
    run: { ...keepReplacedPause(result.run), runId },
    interrupts: result.interrupts.filter(isQuestion),
  };
}

/** Builds the result of a request that is not current from the checkpoint at which it ended. */
export async function readPastResult({ runs }: ApiCall, found: FoundRun): Promise<RunResult> {
  const run = found as ClientRun;
  const { threadId, checkpointId, successor, status } = run;
  const state =
    successor && checkpointId ? await runs.getState({ threadId, checkpointId }).catch(ignoreNotFound) : undefined;
  const interrupts = status === "interrupted" ? (state?.interrupts.filter(isQuestion) ?? []) : [];
  return { run, output: state?.values ?? null, interrupts };
}
