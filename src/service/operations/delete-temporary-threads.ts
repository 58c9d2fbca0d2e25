/** Deletes the threads of stateless runs that the API replica which created them did not delete. */
import type { Saver } from "../../checkpoint/saver.ts";
import type { CoordinatorCore } from "../../coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import type { ScheduleView } from "../../run/api/runs-api.ts";
import type { DataApi, ThreadView } from "../../run/api/thread-search-and-store-api.ts";
import { isUnreadable, sweepDocuments } from "../../run/store/document-scans-and-updates.ts";
import { decodeThreadRecord, temporaryKey, threadRecordPrefix } from "../../run/store/thread-record.ts";
import { readActiveWaits } from "../../waits/read-wait-status.ts";

/** Leaves clients ample time to fetch a result from another replica. */
const minIdleMs = 60 * 60 * 1000;
const pageSize = 1_000;

/** @param schedules The stored schedules, which include the delayed runs that still need their threads. */
export async function deleteTemporaryThreads(
  { saver, enforcer, ports }: CoordinatorCore,
  data: DataApi,
  schedules: readonly ScheduleView[],
): Promise<void> {
  const beforeMs = Math.max(0, Math.floor(ports.clock.wallMs() - minIdleMs));
  const scheduled = new Set(schedules.map(({ run }) => run.threadId));
  await visitTemporaryThreads(saver, data, beforeMs, async (threadId) => {
    try {
      if (scheduled.has(threadId) || !enforcer.isInside(await enforcer.threadRule(threadId))) return;
      if (await isFinished(saver, await data.getThread({ threadId }), beforeMs)) await data.deleteThread({ threadId });
    } catch (thrown) {
      if (!isUnreadable(thrown) && !AgentmaticError.is(thrown, "ThreadBusy", "NotFound")) throw thrown;
    }
  });
}

/** Visits every page, because the first may hold only threads that are still in use. */
async function visitTemporaryThreads(
  saver: Saver,
  data: DataApi,
  beforeMs: number,
  visit: (threadId: string) => Promise<void>,
): Promise<void> {
  if (!saver.searchIndex) {
    // Without an index, a search would also read every run.
    return await sweepDocuments(saver, threadRecordPrefix, async (document) => {
      const { metadata, createdAtMs } = decodeThreadRecord(document);
      if (metadata[temporaryKey] === true && createdAtMs < beforeMs)
        await visit(document.key.slice(threadRecordPrefix.length));
    });
  }
  const query = { metadata: { [temporaryKey]: true }, untilMs: beforeMs, limit: pageSize };
  let after: string | undefined;
  do {
    const page = await data.searchThreads({ ...query, after });
    for (const { threadId } of page.threads) await visit(threadId);
    after = page.next;
  } while (after !== undefined);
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
