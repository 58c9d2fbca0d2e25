/** Applies the collections' expiry policies on behalf of thread expiry. */

import { scheduledRunId } from "../../../run/api/normalize-scheduled-run.ts";
import { documentName } from "../../../run/store/collections.ts";
import { decodeIndexEntry, linkPrefix, writeGraceMs, zoneStores } from "../../../run/store/document-index.ts";
import { sweepDocuments } from "../../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../../run/store/document-store-interface.ts";
import { schedulePrefix } from "../../../run/store/schedule-documents.ts";
import type { SweepProgress } from "../../../run/store/sweeps/sweep-progress.ts";
import { loadThreadRecord, threadRecordPrefix } from "../../../run/store/thread-record.ts";
import { decodeTimer, timerPrefix } from "../../../run/store/timer-documents.ts";
import { findCompanionByName } from "../../checkpoint/langgraph/companion-thread.ts";
import { hasMail, hasRunsOrState } from "../../checkpoint/read/has-runs-or-state.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { childPrefix } from "../../waits/children/child-documents.ts";
import { eachParent } from "../../waits/children/each-parent.ts";
import { isUnusedSince } from "../collections/collection-policy.ts";
import { factsOf, isPendingWork, ownedCollections, removeDocument } from "../collections/declared-documents.ts";
import { hasPendingChildren } from "../deletion/child-logs.ts";
import { deleteChildRuns } from "../deletion/delete-thread.ts";

export interface OrphanSweep {
  readonly nowMs: number;
  /** Documents that were used since then are kept. */
  readonly beforeMs: number;
  /** The result of `findThreadsWithPendingWork`. */
  readonly pendingThreads: ReadonlySet<string>;
}

/** Returns the threads that a schedule or similar document will run on. It would recreate them if they expired. */
export async function findThreadsWithPendingWork(saver: Saver, nowMs: number): Promise<Set<string>> {
  const threadIds = new Set<string>();
  for (const { owner, deletion, prefix } of ownedCollections()) {
    if (deletion !== "before-thread" || owner === "run") continue;
    await sweepDocuments(saver, prefix, async (document) => {
      const threadId = owner === "thread" ? documentName(document.key) : threadOfWork(document, nowMs);
      if (threadId !== undefined && isPendingWork(document)) threadIds.add(threadId);
    });
  }
  // Every parent with pending children has a timer, which spares reading the logs of the others.
  await sweepDocuments(saver, timerPrefix, async (document) => {
    const timer = decodeTimer(document);
    const { threadId } = timer;
    if (
      timer.runId === undefined &&
      timer.childrenOf &&
      (await hasPendingChildren(saver, { threadId, runId: timer.childrenOf }))
    )
      threadIds.add(threadId);
  });
  return threadIds;
}

/** A due tick may have run on a thread of its own. Until its schedule advances, only that run keeps it from being submitted again. */
function threadOfWork(document: StoredDocument, nowMs: number): string | undefined {
  const { threadId, dueMs } = factsOf(document);
  const isDueTick = document.key.startsWith(schedulePrefix) && dueMs !== undefined && dueMs <= nowMs;
  return threadId ?? (isDueTick ? scheduledRunId(documentName(document.key), dueMs) : undefined);
}

/** Deletes old documents whose run or thread is gone or never started. Returns how many were thread records. */
export async function deleteOrphanedDocuments(
  saver: Saver,
  sweep: OrphanSweep,
  progress: SweepProgress,
): Promise<number> {
  let threadRecords = 0;
  for (const { owner, expiry, prefix, describe } of ownedCollections()) {
    if (expiry === "keep" || owner === "tenant" || owner === "reference") continue;
    // A thread's history documents are adjacent, and need only one check.
    let lastUsedId: string | undefined;
    const visit = async (document: StoredDocument) => {
      const facts = describe(document);
      const id = owner === "history" ? facts.threadId! : documentName(document.key);
      if (!isUnusedSince(facts, sweep.beforeMs) || id === lastUsedId) return;
      if (await (owner === "run" ? saver.getRun(id, { omitInput: true }) : isThreadInUse(saver, id, sweep)))
        lastUsedId = id;
      else if ((await removeDocument(saver, document)) && prefix === threadRecordPrefix) threadRecords++;
    };
    await sweepDocuments(saver, prefix, visit, progress);
  }
  for (const store of zoneStores(saver)) await deleteOrphanedChildren(saver, store, progress);
  // Following the links spares a scan of every memory.
  for (const store of zoneStores(saver))
    await sweepDocuments(store, linkPrefix, (link) => expireLinked(store, link, sweep), progress);
  return threadRecords;
}

async function deleteOrphanedChildren(saver: Saver, store: Saver, progress: SweepProgress): Promise<void> {
  const after = progress.begin("parents");
  if (after === undefined) return;
  for await (const { threadId, runId } of eachParent(store, childPrefix, after ? JSON.parse(after) : undefined)) {
    if (!(await hasRunsOrState(saver, threadId))) await deleteChildRuns(saver, { threadId });
    await progress.advance(JSON.stringify({ threadId, runId }));
  }
}

async function expireLinked(store: Saver, link: StoredDocument, sweep: OrphanSweep): Promise<void> {
  const { key, version, writtenAtMs } = decodeIndexEntry(link);
  const document = await store.getDocument(key);
  if (document?.version !== version) {
    if (writtenAtMs < sweep.nowMs - writeGraceMs) await store.deleteDocument(link.key, link.version);
    return;
  }
  const facts = factsOf(document);
  if (facts.threadId && isUnusedSince(facts, sweep.beforeMs) && !(await isThreadInUse(store, facts.threadId, sweep)))
    await removeDocument(store, document);
}

export async function isThreadInUse(
  saver: Saver,
  threadId: string,
  { pendingThreads, beforeMs }: Omit<OrphanSweep, "nowMs">,
): Promise<boolean> {
  if (pendingThreads.has(threadId) || (await hasRunsOrState(saver, threadId))) return true;
  if ((await findCompanionByName(saver, threadId)) || (await hasMail(saver, threadId))) return true;
  return ((await loadThreadRecord(saver, threadId))?.updatedAtMs ?? Number.NEGATIVE_INFINITY) >= beforeMs;
}
