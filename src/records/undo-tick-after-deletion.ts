/** A store cannot admit a run on condition that its schedule still exists, so a tick checks before and after. */
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { end } from "../run/lifecycle/state-transitions.ts";
import { scheduledRunId } from "../run/request/normalize-scheduled-run.ts";
import { documentName } from "../run/store/collections.ts";
import { readDocumentVersion } from "../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../run/store/document-store-interface.ts";
import { liveRuns } from "../run/store/run-store-interface.ts";
import { updateRunRecord } from "../run/store/update-run-record.ts";
import { factsOf } from "./declared-documents.ts";
import { ThreadDeletion } from "./delete-thread.ts";
import { readUnscheduledVersion } from "./unscheduled-threads.ts";

/** Calls `tick`, and deletes the run that it submitted if that has recreated a deleted thread. */
export async function undoTickAfterDeletion(
  saver: Saver,
  schedule: StoredDocument,
  tick: () => Promise<void>,
  ports: Ports,
): Promise<void> {
  const facts = factsOf(schedule);
  const runId = scheduledRunId(documentName(schedule.key), facts.dueMs ?? 0);
  const { threadId = runId } = facts;
  const readMarkers = () => Promise.all([...new Set([threadId, runId])].map((id) => readUnscheduledVersion(saver, id)));
  const before = await readMarkers();
  // If the schedule is still there, its deletion has yet to write the marker.
  if ((await readDocumentVersion(saver, schedule.key)) !== schedule.version) return;
  try {
    await tick();
  } finally {
    const after = await readMarkers();
    if (after.some((version, at) => version !== undefined && version !== before[at]))
      await deleteRecreatedThread(saver, threadId, runId, ports);
  }
}

async function deleteRecreatedThread(saver: Saver, threadId: string, runId: string, ports: Ports): Promise<void> {
  if ((await saver.getRun(runId))?.spec.threadId !== threadId) return;
  await stopRun(saver, runId);
  // With other runs, either the deletion has not committed or the ID is in use again.
  if ((await saver.listRuns({ threadId, limit: 2 })).length > 1) return;
  const stopCompanionRuns = async (id: string) => {
    if (id !== threadId) for await (const { spec } of liveRuns(saver, id)) await stopRun(saver, spec.runId);
  };
  try {
    await new ThreadDeletion(saver, threadId, { ports, keepsThreadDocuments: true, stopRuns: stopCompanionRuns }).run();
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
  }
}

/** Ending a run also fences out its worker. */
async function stopRun(saver: Saver, runId: string): Promise<void> {
  const error = {
    code: "Cancelled",
    message: "The scheduled run was cancelled because its thread was deleted.",
  } as const;
  await updateRunRecord(saver, runId, (current) => end(current, "cancelled", { checkpointId: null, error }));
}
