import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { end } from "../../../run/lifecycle/state-transitions.ts";
import { auditRecordPrefix } from "../../../run/residency/audit/audit-record-store.ts";
import type { AuditWriter } from "../../../run/residency/audit/audit-writer.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { RunSummary } from "../../../run/run-summary.ts";
import { readDocumentVersion, retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import { activeRun } from "../../../run/store/run-store-interface.ts";
import { storeTimerTask } from "../../../run/store/timer-documents.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { readThreadRuns } from "../../waits/thread-runs/read-current-run.ts";
import { isLateTick } from "../schedule-ticks/unscheduled-threads.ts";
import { deleteRunDocuments } from "./delete-thread.ts";

export const lateTickMessage = "The scheduled run was cancelled because its thread was deleted or its owner erased.";

/**
 * Deletes a queued run for which `isLateTick` holds. If it has recreated its thread, it stays queued until the store deletes
 * both atomically, so after a crash the coordinator that adopts it calls this again. After an error, do the same.
 */
export async function discardLateTick(
  saver: Saver,
  auditWriter: AuditWriter,
  record: RunSummary,
  ports: Ports,
): Promise<void> {
  const { runId, threadId, createdAtMs } = record.spec;
  const outcome = { checkpointId: null, error: { code: "Cancelled", message: lateTickMessage } } as const;
  const cancel = (id: string) => auditWriter.change(id, (current) => end(current, "cancelled", outcome));
  await deleteRunDocuments(saver, runId);
  const ticks = record.active && (await readRunsIfRecreated(saver, threadId));
  if (!ticks) {
    // The record holds the erased input, and cannot be deleted while its thread is busy.
    const deleteTimer = await storeTimerTask(saver, record.spec, { kind: "discard", createdAtMs }, ports);
    await cancel(runId);
    if (await deleteRunIfIdle(saver, runId)) await deleteTimer();
    return;
  }
  for (const { spec } of ticks.filter(({ spec }) => spec.runId !== runId)) {
    await deleteRunDocuments(saver, spec.runId);
    await cancel(spec.runId);
  }
  for (const { spec } of ticks) await deleteAuditRecord(saver, spec.runId);
  await saver.deleteThread(threadId, runId);
}

/** Returns undefined if the thread has anything but late ticks, because it is someone else's or its ID is in use again. */
async function readRunsIfRecreated(saver: Saver, threadId: string): Promise<RunRecord[] | undefined> {
  if (await saver.head(threadId)) return undefined;
  const runs = await readThreadRuns(saver, threadId);
  for (const run of runs) if (!(await isLateTick(saver, run))) return undefined;
  return runs.length > 0 ? runs : undefined;
}

/** Deletes a cancelled late tick. Resolves with false if its thread is busy. */
export async function deleteRunIfIdle(saver: Saver, runId: string): Promise<boolean> {
  // While the run has to stay, an audit needs its record.
  const run = await saver.getRun(runId, { omitInput: true });
  if (run && (await activeRun(saver, run.spec.threadId))) return false;
  try {
    // The run goes last, because after a crash its timer finds nothing without it.
    await deleteAuditRecord(saver, runId);
    await saver.deleteRun(runId);
    return true;
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "ThreadBusy")) return false;
    throw thrown;
  }
}

/** A late tick has executed nothing, and its audit record would name the thread and owner that were just erased. */
function deleteAuditRecord(saver: Saver, runId: string): Promise<void> {
  const key = auditRecordPrefix + runId;
  return retryOnConflict(async () => {
    const version = await readDocumentVersion(saver, key);
    if (version !== undefined) await saver.deleteDocument(key, version);
  });
}
