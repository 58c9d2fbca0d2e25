/** A paused run and the input that queues behind it do not make their thread busy for a deletion, although they do for the store. */

import { type Ports, systemPorts } from "../../../ports.ts";
import { cancelPause } from "../../../run/lifecycle/state-transitions.ts";
import { AuditWriter } from "../../../run/residency/audit/audit-writer.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { listThreadRuns } from "../../../run/store/run-store-interface.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { threadBusy } from "../../checkpoint/store-errors.ts";
import { announceThreadChange } from "../../waits/thread-watchers.ts";

const error = { code: "Cancelled", message: "The run was cancelled because its thread is being deleted." } as const;

/**
 * Returns the thread's paused runs and the runs that queue behind one. The run that holds the thread comes last.
 *
 * @throws `ThreadBusy` if the thread has any other unfinished run.
 */
export async function listWaitingRuns(saver: Saver, threadId: string): Promise<RunRecord[]> {
  const statuses = ["queued", "running", "interrupted"] as const;
  const runs = await listThreadRuns(saver, threadId, { statuses, strict: false, omitInput: true });
  const live = runs.find(({ state }) => state.status !== "interrupted");
  if (live && !runs.some(({ state, active }) => active && state.pause)) throw threadBusy(threadId, live.spec.runId);
  return runs.sort((a, b) => Number(a.active) - Number(b.active));
}

/**
 * Cancels the runs of `listWaitingRuns` without calling a cleanup handler.
 *
 * @throws `ThreadBusy` if the thread has any other unfinished run, or one of these wakes up meanwhile.
 */
export async function endWaitingRuns(
  saver: Saver,
  threadId: string,
  ports: Pick<Ports, "clock" | "ids">,
): Promise<void> {
  const runs = await listWaitingRuns(saver, threadId);
  const auditWriter = AuditWriter.forMaintenance(saver, { ...systemPorts, ...ports });
  for (const run of runs) {
    const state = cancelPause(run, error, ports.clock.wallMs());
    await auditWriter.recordEnd(run, "cancelled");
    if (!(await saver.waits.replaceRun(run, { state }))) throw threadBusy(threadId, run.spec.runId);
  }
  if (runs.length > 0) announceThreadChange(saver, threadId);
}
