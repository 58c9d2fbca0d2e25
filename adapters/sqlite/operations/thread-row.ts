/**
 * The thread row holds the fence, head and active run against which every write is checked.
 *
 * An ordinary superstep skips updating this row, saving one page write in four. The head is then the latest checkpoint
 * row, which carries its commit ID. This applies only to root checkpoints with non-decreasing times. Other commits and
 * the end of a run sync the row, so it is always current for an idle thread.
 */

import type { Fence, ThreadHead } from "../../../src/storage/checkpoint/saver.ts";
import type { SqliteSession } from "../connection/connection.ts";
import { selectThread } from "../sql/statements.ts";

export interface ThreadRow {
  readonly id: number;
  readonly epoch: number;
  /** Empty while the thread is unclaimed. */
  readonly nonce: string;
  readonly commit_id: string | null;
  readonly seq: number;
  readonly checkpoint_id: string | null;
  readonly run_id: string | null;
  /** The ID of the active run. */
  readonly active: string | null;
  /** The admission number of the thread's latest run. */
  readonly tickets: number;
  /** The last-used time in epoch milliseconds. */
  readonly touched: number;
  /** 1 if the row is a tombstone. */
  readonly deleted: number;
}

export function findThread(session: SqliteSession, threadId: string): ThreadRow | undefined {
  return session.sql<ThreadRow>(selectThread).get(threadId);
}

/** Bounds the cache, because entries are not evicted when a run finishes in another process. */
export const maxCachedRowIds = 10_000;

export function cacheRowId({ threadRowIds }: SqliteSession, threadId: string, row: number): void {
  if (threadRowIds.size >= maxCachedRowIds) threadRowIds.clear();
  threadRowIds.set(threadId, row);
}

/** The state of a thread before its first run. */
export const newThread: Omit<ThreadRow, "id"> = {
  epoch: 0,
  nonce: "",
  commit_id: null,
  seq: 0,
  checkpoint_id: null,
  run_id: null,
  active: null,
  tickets: 0,
  touched: 0,
  deleted: 0,
};

export function headOf(thread: Omit<ThreadRow, "id">): ThreadHead {
  return {
    commitId: thread.commit_id,
    seq: thread.seq,
    checkpointId: thread.checkpoint_id,
    runId: thread.run_id,
  };
}

export function isFenceValid(thread: ThreadRow, fence: Fence): boolean {
  return thread.epoch === fence.epoch && thread.nonce === fence.nonce && fence.nonce !== "";
}
