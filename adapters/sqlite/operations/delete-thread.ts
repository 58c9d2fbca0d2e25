/** Deletes whole threads, by ID or by age. */

import type { ExpireRequest } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle } from "../../../src/storage/checkpoint/store-errors.ts";
import type { SqliteSession } from "../connection/connection.ts";
import {
  deleteAllRetainedValues,
  deleteCheckpoints,
  deleteRuns,
  deleteSpecs,
  deleteTaskWrites,
  leaveTombstone,
  selectExpired,
  selectWaiting,
  syncThreadRow,
  touchThread,
} from "../sql/statements.ts";
import { deleteMailbox, deleteMessages } from "../sql/waits.ts";
import { findThread } from "./thread-row.ts";

/** Leaves the thread's row as a tombstone with a higher epoch (P2). */
export function deleteThread(session: SqliteSession, threadId: string, withRunId?: string): void {
  const thread = findThread(session, threadId);
  if (!thread) return;
  if (thread.active !== withRunId || session.sql(selectWaiting).get(thread.id)) checkIdle(threadId, thread.active);
  // Sync first, so that the tombstone has the correct last-used time.
  if (thread.active !== null) session.sql(syncThreadRow).run(thread.id);
  session.sql(deleteSpecs).run(thread.id);
  session.sql(deleteRuns).run(thread.id);
  session.sql(deleteCheckpoints).run(thread.id);
  session.sql(deleteAllRetainedValues).run(thread.id);
  session.sql(deleteTaskWrites).run(thread.id);
  session.sql(deleteMessages).run(thread.id);
  session.sql(deleteMailbox).run(thread.id);
  session.sql(leaveTombstone).run(thread.id);
}

export function touch(session: SqliteSession, threadId: string, atMs: number): void {
  session.sql(touchThread).run(atMs, threadId);
}

/** Lists expiry candidates. `expireThread` rechecks each one in its own write. */
export function findExpired(session: SqliteSession, { beforeMs, limit }: ExpireRequest): string[] {
  const rows = session.sql<{ thread: string }>(selectExpired).all(beforeMs, limit);
  return rows.map(({ thread }) => thread);
}

/** Returns false if the thread was used or deleted since it was listed. */
export function expireThread(session: SqliteSession, threadId: string, beforeMs: number): boolean {
  const thread = findThread(session, threadId);
  if (!thread || thread.active !== null || thread.deleted === 1 || !(thread.touched < beforeMs)) return false;
  deleteThread(session, threadId);
  return true;
}
