import type { Ports } from "../../../ports.ts";
import { writerIdsOf } from "../../../run/former-records.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { eachItem } from "../../../util/each-page.ts";
import { findLogCheckpoint } from "../../checkpoint/read/find-log-checkpoint.ts";
import type { Saver, StoredCommit } from "../../checkpoint/saver.ts";
import { deleteModelCalls } from "../../model-calls/delete-model-calls.ts";
import { saveUsageSubtotals } from "../../model-calls/read-usage.ts";
import { deleteApprovers } from "../../waits/resumes/approver-documents.ts";
import { deleteResumeAliases } from "../../waits/resumes/resume-aliases.ts";

/** Only a workflow keeps its input in a channel. */
const workflowInputChannel = "__start__";
const commitsPerPage = 20;

/**
 * Deletes the old checkpoints of a paused run with their model calls and answers, which bounds an endless loop. Its first checkpoint
 * stays, because it holds the run's log. A graph that only asks questions keeps its history, from which its user may fork. Resolves with
 * the number of deleted checkpoints.
 *
 * @throws `ThreadBusy` if the run wakes meanwhile.
 */
export async function prunePausedRun(saver: Saver, run: RunRecord, beforeMs: number, ports: Ports): Promise<number> {
  const { threadId } = run.spec;
  const [current, log] = await Promise.all([saver.get(threadId, ""), findLogCheckpoint(saver, run)]);
  if (!current || !log) return 0;
  const isWorkflow = Object.hasOwn(current.checkpoint.versions, workflowInputChannel);
  if (!isWorkflow && !run.active && run.state.pause?.dueMs === undefined) return 0;
  const afterSeq = (await saver.get(threadId, "", log.checkpoint.checkpointId))?.checkpoint.seq;
  if (afterSeq === undefined || !(await hasOldCheckpoint(saver, threadId, afterSeq, current.checkpoint.seq, beforeMs)))
    return 0;
  await saveUsageSubtotals(saver, run, ports.ids);
  // The model calls of a later attempt are in no subtotal.
  const ifHead = await saver.head(threadId);
  if (ifHead?.seq !== run.headSeq) return 0;
  // The documents go first, so that the next sweep finds the rest after a crash. Those of the current step or round stay.
  const documentsBeforeMs = Math.min(beforeMs, current.checkpoint.atMs ?? 0);
  for (const deleteOld of [deleteModelCalls, deleteApprovers, deleteResumeAliases])
    await deleteOld(saver, threadId, writerIdsOf(run), documentsBeforeMs);
  return await saver.prune({ threadId, beforeMs, afterSeq, ifHead });
}

async function hasOldCheckpoint(
  saver: Saver,
  threadId: string,
  firstSeq: number,
  currentSeq: number,
  beforeMs: number,
): Promise<boolean> {
  for await (const { seq, hollow, checkpoint } of eachItem<StoredCommit>((last) =>
    saver.commits({ threadId, afterSeq: last?.seq ?? firstSeq, limit: commitsPerPage }),
  ))
    if (!hollow && checkpoint.ns === "") return seq < currentSeq && (checkpoint.atMs ?? 0) < beforeMs;
  return false;
}
