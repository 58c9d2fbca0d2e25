import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { resolveGraphVersion } from "../../cluster/coordinator/graph-versions/resolve-graph-version.ts";
import { isTerminal, type RunRecord } from "../../run/run-record.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import type { TimerTask } from "../../run/store/timer-documents.ts";
import { finishCancellation } from "../../storage/cancellation/successor-canceller.ts";
import { deleteRunIfIdle } from "../../storage/retention/deletion/discard-late-tick.ts";
import { ThreadHistory } from "../../storage/retention/deletion/thread-history.ts";
import { createChildHost } from "../children/coordinator-child-host.ts";
import { fireStaffReminder } from "./staff-reminder.ts";

/** Does what the process that stored the task may have left undone. Resolves with false if the timer must fire again. */
export async function finishTimerTask(
  coordinator: CoordinatorCore,
  run: RunRecord,
  task: TimerTask,
  accept: (request: BoundRequest) => Promise<unknown>,
): Promise<boolean> {
  const { saver, ports } = coordinator;
  const { spec, state } = run;
  if (task.kind === "remind-staff") {
    await fireStaffReminder({ saver, ports }, run, task, async (request) => {
      const { name, version } = request.graph;
      await coordinator.connect();
      // The turn's version may no longer have workers.
      return await accept({ ...request, graph: await resolveGraphVersion(coordinator, name, spec.threadId, version) });
    });
    return true;
  }
  if (task.kind === "cancel-successors") {
    await finishCancellation(createChildHost(coordinator, accept), run, task);
    return true;
  }
  if (!isTerminal(state.status)) return false;
  if (task.kind === "discard" && task.createdAtMs === spec.createdAtMs && state.claimSeq === null)
    return await deleteRunIfIdle(saver, spec.runId);
  if (task.kind === "undo" && task.createdAtMs === spec.createdAtMs)
    return await new ThreadHistory(saver, spec.threadId, ports).finishUndo(spec.runId);
  return true;
}
