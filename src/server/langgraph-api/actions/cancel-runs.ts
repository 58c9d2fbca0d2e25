/** Cancels, rolls back and deletes runs, whether they are delayed or admitted. The caller has authorized that. */
import { AgentmaticError } from "../../../errors.ts";
import { runStatuses } from "../../../run/run-record.ts";
import { notUndoableError } from "../../../storage/retention/deletion/thread-history.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { take } from "../request/paging.ts";
import { RequestFields } from "../request/request-fields.ts";
import { isCurrentRequest, readClientRun, recordIdOf, splitRun } from "../runs/client-runs.ts";
import { type FoundRun, listRuns } from "../runs/find-runs.ts";
import { requestedAtMs } from "../runs/run-views.ts";
import { waitForRun } from "../runs/wait-for-run.ts";
import { updateState } from "./update-state.ts";

export async function cancelRun(call: ApiCall, found: FoundRun): Promise<void> {
  const { runs } = call;
  const { runId, threadId, schedule } = found;
  if (schedule && !schedule.problem) {
    const { input: _input, settings: _settings, webhook: _webhook, ...run } = schedule.run;
    await runs.putSchedule({ scheduleId: schedule.scheduleId, atMs: schedule.atMs!, run, isCancelled: true });
  }
  if (found.resume?.stage === "waiting") await call.resumesOf(threadId).withdraw(runId);
  // The request may have begun in the meantime.
  const admitted = schedule || found.resume?.stage === "waiting" ? await readClientRun(call, runId) : found;
  // The ID of an earlier request cancels the work that has continued from it.
  if (admitted && (admitted.successor || isCurrentRequest(admitted))) {
    if (admitted.resume && !admitted.successor) await call.resumesOf(threadId).stop(runId, admitted.resume.start);
    await runs.cancel(recordIdOf(admitted)).catch(ignoreNotFound);
  }
  if (schedule && admitted) await runs.deleteSchedule(schedule.scheduleId).catch(ignoreNotFound);
}

/** Like `deleteRun`, but a run that never started may stay listed as cancelled while its thread is busy. */
export async function rollBackRuns(call: ApiCall, runs: readonly FoundRun[]): Promise<void> {
  for (const run of await stopRuns(
    call,
    runs,
    runs.filter(({ status }) => status !== "queued"),
  )) {
    await deleteStoppedRun(call, run).catch((thrown: unknown) => {
      if (run.status !== "queued" || !AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
    });
  }
}

/** As in LangGraph, deleting a thread's latest run returns the thread to its state before that run. */
export async function deleteRun(call: ApiCall, run: FoundRun): Promise<void> {
  await stopRuns(call, [run], run.schedule ? [] : [run]);
  await deleteStoppedRun(call, run);
}

/** Returns the runs, newest first. Cancels none if another run would build on the state of one of `exclusive`. */
async function stopRuns(call: ApiCall, runs: readonly FoundRun[], exclusive: readonly FoundRun[]): Promise<FoundRun[]> {
  for (const { threadId } of exclusive) {
    for await (const other of listRuns(call, { threadId, statuses: ["queued", "running"] })) {
      if (runs.some(({ runId }) => runId === other.runId)) continue;
      throw new AgentmaticError("ThreadBusy", "The thread has another unfinished run. Cancel it too, or wait for it.");
    }
  }
  const sorted = runs.toSorted((a, b) => requestedAtMs(b) - requestedAtMs(a));
  const unfinished = sorted.filter(({ status }) => status === "queued" || status === "running");
  for (const run of unfinished) await cancelRun(call, run);
  for (const run of unfinished) await waitForRun(call, run, { output: false }).catch(ignoreNotFound);
  return sorted;
}

async function deleteStoppedRun(call: ApiCall, { threadId, runId, schedule, graph }: FoundRun): Promise<void> {
  if (schedule) await call.runs.deleteSchedule(schedule.scheduleId).catch(ignoreNotFound);
  const run = await readClientRun(call, runId);
  if (!run || !(await deleteRequest(call, run))) return;
  const as_node = call.graphs.get(graph.name)?.plan.hosted && "__copy__";
  await call
    .historyOf(threadId)
    .deleteRun(recordIdOf(run), async (checkpoint_id, ifCheckpointId) =>
      updateState(
        call,
        await call.data.getThread({ threadId }),
        new RequestFields({ checkpoint_id, ...(as_node && { as_node }) }),
        ifCheckpointId,
      ),
    );
}

/** The requests of a run share its record and checkpoints. Returns true if this is the last of them, so that those must go too. */
async function deleteRequest(call: ApiCall, run: FoundRun): Promise<boolean> {
  const { runId, threadId, resume, successor } = run;
  if (!resume && !successor) return true;
  const isCurrent = isCurrentRequest(run);
  const [latest] = isCurrent ? await take(listRuns(call, { threadId, statuses: runStatuses }), 1) : [];
  if (latest && recordIdOf(latest) === recordIdOf(run)) throw notUndoableError();
  const requests = await take(splitRun(call, await call.runs.get(recordIdOf(run))), 2);
  if (requests.length === 1) return true;
  const resumes = call.resumesOf(threadId);
  await (resume ? resumes.delete(runId) : resumes.deleteSubmission(successor!.id));
  return false;
}
