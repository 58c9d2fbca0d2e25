/** Applies threads' TTLs, and deletes the threads of stateless runs that their API replica did not delete. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import type { DataApi, ThreadView } from "../../run/api/thread-search-and-store-api.ts";
import { isUnreadable, sweepDocuments } from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import type { SweepProgress } from "../../run/store/sweep-progress.ts";
import {
  decodeThreadRecord,
  encodeThreadRecord,
  pendingTtlOf,
  temporaryKey,
  temporaryThreadIdleMs,
  threadRecordPrefix,
  ttlKey,
} from "../../run/store/thread-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import {
  findLinkedDocuments,
  isPendingWork,
  replaceDocument,
} from "../../storage/retention/collections/declared-documents.ts";
import { ThreadHistory } from "../../storage/retention/deletion/thread-history.ts";
import { abortableSaver } from "../../storage/retention/expiry/abortable-saver.ts";
import { readThreadRuns } from "../../storage/waits/chain/read-chain.ts";
import { readActiveWaits } from "../../storage/waits/read-wait-status.ts";

type VisitThread = (threadId: string) => Promise<void>;

const pageSize = 1_000;

/** Searches for temporary threads, because those of releases before 0.3 are not in the due-time index. */
export function deleteTemporaryThreads(
  coordinator: CoordinatorCore,
  data: DataApi,
  { store, signal, progress }: { store: Saver; signal: AbortSignal; progress: SweepProgress },
): Promise<void> {
  const visit = (threadId: string) => {
    signal.throwIfAborted();
    return expireIfUnused(coordinator, data, threadId);
  };
  // Without an index, a search would also read every run.
  return coordinator.saver.searchIndex
    ? searchTemporaryThreads(data, idleBeforeMs(coordinator), visit)
    : scanTemporaryThreads(abortableSaver(store, signal), idleBeforeMs(coordinator), visit, progress);
}

/** Applies a thread's TTL unless a run, a wait, a delayed run or a webhook still needs it. */
export async function expireIfUnused(coordinator: CoordinatorCore, data: DataApi, threadId: string): Promise<void> {
  const { saver, enforcer, ports } = coordinator;
  try {
    if (!enforcer.isInside(await enforcer.threadRule(threadId))) return;
    if ((await findLinkedDocuments(saver, threadId)).some(isPendingWork)) return;
    const thread = await data.getThread({ threadId });
    const ttl = pendingTtlOf(thread.metadata);
    if (!ttl || !(await isFinished(saver, thread, ports.clock.wallMs() - ttl.ttlMs))) return;
    await (ttl.strategy === "delete" ? data.deleteThread({ threadId }) : pruneOnce(coordinator, threadId));
  } catch (thrown) {
    if (!isUnreadable(thrown) && !AgentmaticError.is(thrown, "ThreadBusy", "NotFound", "Conflict")) throw thrown;
  }
}

/** Marks the record, which takes it out of the due-time index. */
async function pruneOnce({ saver, ports }: CoordinatorCore, threadId: string): Promise<void> {
  const document = await saver.getDocument(threadRecordPrefix + threadId);
  if (!document) return;
  await new ThreadHistory(saver, threadId, ports).prune();
  const record = decodeThreadRecord(document);
  const ttl = pendingTtlOf(record.metadata);
  if (ttl?.strategy !== "keep_latest") return;
  const metadata = { ...record.metadata, [ttlKey]: { ...ttl, isPruned: true } };
  const write = { ...encodeThreadRecord(threadId, { ...record, metadata }), version: ports.ids.next() };
  await replaceDocument(saver, document, write, ports.clock.wallMs());
}

function idleBeforeMs({ ports }: CoordinatorCore): number {
  return Math.max(0, Math.floor(ports.clock.wallMs() - temporaryThreadIdleMs));
}

function scanTemporaryThreads(
  store: Saver,
  beforeMs: number,
  visit: VisitThread,
  progress: SweepProgress,
): Promise<void> {
  const visitIfTemporary = async (document: StoredDocument) => {
    const { metadata, createdAtMs } = decodeThreadRecord(document);
    if (metadata[temporaryKey] === true && createdAtMs < beforeMs)
      await visit(document.key.slice(threadRecordPrefix.length));
  };
  return sweepDocuments(store, threadRecordPrefix, visitIfTemporary, progress);
}

/** Visits every page, because the first may hold only threads that are still in use. */
async function searchTemporaryThreads(data: DataApi, beforeMs: number, visit: VisitThread): Promise<void> {
  const query = { metadata: { [temporaryKey]: true }, untilMs: beforeMs, limit: pageSize };
  let after: string | undefined;
  do {
    const page = await data.searchThreads({ ...query, after });
    for (const { threadId } of page.threads) await visit(threadId);
    after = page.next;
  } while (after !== undefined);
}

async function isFinished(saver: Saver, thread: ThreadView, beforeMs: number): Promise<boolean> {
  const { threadId, status, updatedAtMs } = thread;
  const head = await saver.head(threadId);
  const current = await saver.get(threadId, "");
  if (status === "busy" || Math.max(updatedAtMs, current?.checkpoint.atMs ?? 0) > beforeMs) return false;
  const last = (await readThreadRuns(saver, threadId)).sort((a, b) => a.ticket - b.ticket).at(-1);
  if (last && (await saver.getDocument(`webhook/${last.spec.runId}`))) return false;
  if ((await readActiveWaits(saver, threadId, current)).length > 0) return false;
  // A wake run may have ended those waits and begun another since the checkpoint was read.
  return (await saver.head(threadId))?.seq === head?.seq;
}
