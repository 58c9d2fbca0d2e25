/** Deletes the threads of stateless runs that the API replica which created them did not delete. */
import type { Saver } from "../../checkpoint/saver.ts";
import type { CoordinatorCore } from "../../coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import { findLinkedDocuments, isPendingWork } from "../../records/declared-documents.ts";
import type { DataApi, ThreadView } from "../../run/api/thread-search-and-store-api.ts";
import { isUnreadable, sweepDocuments } from "../../run/store/document-scans-and-updates.ts";
import {
  decodeThreadRecord,
  temporaryKey,
  temporaryThreadIdleMs,
  threadRecordPrefix,
} from "../../run/store/thread-record.ts";
import { readActiveWaits } from "../../waits/read-wait-status.ts";

const pageSize = 1_000;

/** Searches for temporary threads, because those of releases before 0.3 are not in the due-time index. */
export function deleteTemporaryThreads(coordinator: CoordinatorCore, data: DataApi): Promise<void> {
  const visit = (threadId: string) => deleteIfFinished(coordinator, data, threadId);
  return visitTemporaryThreads(coordinator.saver, data, idleBeforeMs(coordinator), visit);
}

/** Deletes a temporary thread unless a run, a wait, a delayed run or a webhook still needs it. */
export async function deleteIfFinished(coordinator: CoordinatorCore, data: DataApi, threadId: string): Promise<void> {
  const { saver, enforcer } = coordinator;
  try {
    if (!enforcer.isInside(await enforcer.threadRule(threadId))) return;
    if ((await findLinkedDocuments(saver, threadId)).some(isPendingWork)) return;
    if (await isFinished(saver, await data.getThread({ threadId }), idleBeforeMs(coordinator)))
      await data.deleteThread({ threadId });
  } catch (thrown) {
    if (!isUnreadable(thrown) && !AgentmaticError.is(thrown, "ThreadBusy", "NotFound")) throw thrown;
  }
}

function idleBeforeMs({ ports }: CoordinatorCore): number {
  return Math.max(0, Math.floor(ports.clock.wallMs() - temporaryThreadIdleMs));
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
  if (status === "busy" || Math.max(updatedAtMs, current?.checkpoint.atMs ?? 0) > beforeMs) return false;
  if (lastRunId !== undefined && (await saver.getDocument(`webhook/${lastRunId}`))) return false;
  if ((await readActiveWaits(saver, threadId, current)).length > 0) return false;
  // A wake run may have ended those waits and begun another since the checkpoint was read.
  return (await saver.head(threadId))?.seq === head?.seq;
}
