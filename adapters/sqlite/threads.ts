/**
 * The thread's row: its fence, its head and its active run. Every write of a thread is decided on it.
 *
 * A plain superstep leaves the row as it is, which spares its transaction one page of four: the head is then the thread's last
 * checkpoint, which has its commit's id. Such checkpoints are of the root graph, and none is older than the one before it. Any other
 * commit and a run's end bring the row up to date, so that that of an idle thread tells all (docs/decisions/0031).
 */

import { threadBusy } from "../../src/checkpoint/refusals.ts";
import type { Fence, ThreadHead } from "../../src/checkpoint/saver.ts";
import type { Session } from "./connection.ts";
import { selectThread } from "./statements.ts";

export interface ThreadRow {
  readonly id: number;
  readonly epoch: number;
  /** "" while nobody holds the thread. */
  readonly nonce: string;
  readonly commit_id: string | null;
  readonly seq: number;
  readonly checkpoint_id: string | null;
  readonly run_id: string | null;
  /** Id of the active run. */
  readonly active: string | null;
  /** The last ticket given. */
  readonly tickets: number;
  /** Wall-clock milliseconds. */
  readonly touched: number;
  /** 1 where nothing but a tombstone is left. */
  readonly deleted: number;
}

export function findThread(session: Session, threadId: string): ThreadRow | undefined {
  return session.sql<ThreadRow>(selectThread).get(threadId);
}

/** Threads whose runs end elsewhere are never forgotten one by one. */
export const rowsMax = 10_000;

export function noteRow({ rows }: Session, threadId: string, row: number): void {
  if (rows.size >= rowsMax) rows.clear();
  rows.set(threadId, row);
}

/** What a thread is before its first run. */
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

export function holds(thread: ThreadRow, fence: Fence): boolean {
  return thread.epoch === fence.epoch && thread.nonce === fence.nonce && fence.nonce !== "";
}

/** P3: throws `ThreadBusy` while a run of the thread is not over. */
export function checkIdle(threadId: string, { active }: ThreadRow): void {
  if (active === null) return;
  throw threadBusy(threadId, active);
}
