/** Deletes the threads of stateless runs that the API replica which created them did not delete. */
import type { Saver } from "../../checkpoint/saver.ts";
import type { CoordinatorCore } from "../../coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import type { DataApi, ThreadView } from "../../run/data-api.ts";
import type { ScheduleView } from "../../run/runs-api.ts";
import { isUnreadable, sweepDocuments } from "../../run/store/document-operations.ts";
import { decodeThreadRecord, temporaryKey, threadRecordPrefix } from "../../run/store/thread-record.ts";
import { readActiveWaits } from "../../waits/wait-status.ts";

/** Leaves clients ample time to fetch a result from another replica. */
const minIdleMs = 60 * 60 * 1000;
const maxThreadsPerSweep = 1_000;

/** @param schedules The stored schedules, which include the delayed runs that still need their threads. */
export async function deleteTemporaryThreads(
  { saver, enforcer, ports }: CoordinatorCore,
  data: DataApi,
  schedules: readonly ScheduleView[],
): Promise<void> {
  const beforeMs = Math.max(0, Math.floor(ports.clock.wallMs() - minIdleMs));
  const scheduled = new Set(schedules.map(({ run }) => run.threadId));
  for (const threadId of await findTemporaryThreads(saver, data, beforeMs)) {
    try {
      if (scheduled.has(threadId) || !enforcer.isInside(await enforcer.threadRule(threadId))) continue;
      if (await isFinished(saver, await data.getThread({ threadId }), beforeMs)) await data.deleteThread({ threadId });
    } catch (thrown) {
      if (!isUnreadable(thrown) && !AgentmaticError.is(thrown, "ThreadBusy", "NotFound")) throw thrown;
    }
  }
}

async function findTemporaryThreads(saver: Saver, data: DataApi, beforeMs: number): Promise<string[]> {
  if (saver.searchIndex) {
    const query = { metadata: { [temporaryKey]: true }, untilMs: beforeMs, limit: maxThreadsPerSweep };
    return (await data.searchThreads(query)).threads.map(({ threadId }) => threadId);
  }
  // Without an index, a search would also read every run.
  const found: string[] = [];
  await sweepDocuments(saver, threadRecordPrefix, async (document) => {
    const { metadata, createdAtMs } = decodeThreadRecord(document);
    if (metadata[temporaryKey] === true && createdAtMs < beforeMs && found.length < maxThreadsPerSweep)
      found.push(document.key.slice(threadRecordPrefix.length));
  });
  return found;
}

async function isFinished(saver: Saver, thread: ThreadView, beforeMs: number): Promise<boolean> {
  const { threadId, status, updatedAtMs, lastRunId } = thread;
  const head = await saver.head(threadId);
  const current = await saver.get(threadId, "");
  if (status === "busy" || Math.max(updatedAtMs, current?.checkpoint.atMs ?? 0) >= beforeMs) return false;
  if (lastRunId !== undefined && (await saver.getDocument(`webhook/${lastRunId}`))) return false;
  if ((await readActiveWaits(saver, threadId, current)).length > 0) return false;
  // A wake run may have ended those waits and begun another since the checkpoint was read.
  return (await saver.head(threadId))?.seq === head?.seq;
}
