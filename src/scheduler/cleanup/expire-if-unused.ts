/** Applies threads' TTLs, and deletes the threads of stateless runs that their API replica did not delete. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import type { DataApi, ThreadView } from "../../run/api/thread-search-and-store-api.ts";
import { isUnreadable } from "../../run/store/document-scans-and-updates.ts";
import {
  decodeThreadRecord,
  encodeThreadRecord,
  pendingTtlOf,
  threadRecordPrefix,
  ttlKey,
} from "../../run/store/thread-record.ts";
import { hasUndeliveredWebhook } from "../../run/store/webhook-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import {
  findLinkedDocuments,
  isPendingWork,
  replaceDocument,
} from "../../storage/retention/collections/declared-documents.ts";
import { ThreadHistory } from "../../storage/retention/deletion/thread-history.ts";
import { readThreadRuns } from "../../storage/waits/thread-runs/read-current-run.ts";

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

async function isFinished(saver: Saver, thread: ThreadView, beforeMs: number): Promise<boolean> {
  const { threadId, status, updatedAtMs } = thread;
  const current = await saver.get(threadId, "");
  if (status === "busy" || Math.max(updatedAtMs, current?.checkpoint.atMs ?? 0) > beforeMs) return false;
  const runs = await readThreadRuns(saver, threadId);
  if (runs.some(({ state, active }) => active || state.pause?.dueMs !== undefined)) return false;
  const last = runs.at(-1);
  return !last || !(await hasUndeliveredWebhook(saver, last));
}
