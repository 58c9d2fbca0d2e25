/**
 * Pruning, run deletion, export and expiry. Referenced values of pruned checkpoints move to `agentmatic_remains`, so
 * that checkpoint reads need not skip them.
 */
import { packChanged, unpackChanged } from "../../../src/checkpoint/codec/channel-values-blob.ts";
import { readVersions } from "../../../src/checkpoint/deltas/channel-commit-references.ts";
import {
  type HistoryRow,
  type PrunePlan,
  planPrune,
  planRunRemoval,
  type ReferencedChannels,
  stripCheckpoint,
} from "../../../src/checkpoint/prune-plan.ts";
import type {
  CommitsQuery,
  ExpireRequest,
  NewCheckpoint,
  PruneRequest,
  StoredCommit,
  ThreadsQuery,
} from "../../../src/checkpoint/saver.ts";
import type { SqliteSession } from "../connection/connection.ts";
import {
  deleteCheckpoint,
  deleteRemain,
  deleteRun,
  deleteSpec,
  deleteWritesOf,
  replaceRemain,
  selectCommit,
  selectCommits,
  selectExpired,
  selectHistory,
  selectThreads,
  touchThread,
} from "../sql/statements.ts";
import { deleteThread, taskWritesOf } from "./checkpoints.ts";
import { findRun } from "./runs.ts";
import { checkIdle, findThread, type ThreadRow } from "./thread-row.ts";

interface MetadataRow {
  readonly seq: number;
  readonly ns: string;
  readonly checkpoint_id: string;
  readonly run_id: string;
  readonly versions: string;
  readonly at_ms: number;
  /** 1 if the checkpoint is already pruned. */
  readonly hollow: number;
}

interface CommitRow extends MetadataRow {
  readonly parent_id: string | null;
  readonly step: number;
  readonly epoch: number;
  readonly body: Uint8Array;
  readonly changed: Uint8Array;
}

export function listCommits(session: SqliteSession, { threadId, afterSeq, limit }: CommitsQuery): StoredCommit[] {
  const thread = findThread(session, threadId);
  if (!thread) return [];
  const rows = session.sql<CommitRow>(selectCommits).all(thread.id, afterSeq, thread.id, afterSeq, limit);
  return rows.map((row) => {
    const { seq, epoch } = row;
    const hollow = row.hollow === 1;
    const writes = hollow ? [] : taskWritesOf(session, thread, row.ns, row.checkpoint_id);
    return { seq, epoch, hollow, checkpoint: toCheckpoint(row), writes };
  });
}

export function listThreads(session: SqliteSession, { after = "", limit }: ThreadsQuery): string[] {
  const rows = session.sql<{ thread: string }>(selectThreads).all(after, limit);
  return rows.map(({ thread }) => thread);
}

export function prune(session: SqliteSession, { threadId, ...request }: PruneRequest): number {
  const thread = findThread(session, threadId);
  if (!thread) return 0;
  checkIdle(threadId, thread);
  const rows = historyOf(session, thread);
  return remove(session, thread, rows, planPrune(rows, thread.checkpoint_id, request));
}

export function removeRun(session: SqliteSession, runId: string): void {
  const run = findRun(session, runId);
  if (!run) return;
  const { threadId } = run.record.spec;
  const thread = findThread(session, threadId)!;
  checkIdle(threadId, thread);
  const rows = historyOf(session, thread);
  remove(session, thread, rows, planRunRemoval(rows, thread.checkpoint_id, runId));
  session.sql(deleteSpec).run(run.id);
  session.sql(deleteRun).run(run.id);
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

function historyOf(session: SqliteSession, thread: ThreadRow): HistoryRow[] {
  const rows = session.sql<MetadataRow>(selectHistory).all(thread.id, thread.id);
  return rows.map((row) => ({
    seq: row.seq,
    ns: row.ns,
    checkpointId: row.checkpoint_id,
    runId: row.run_id,
    ...readVersions(JSON.parse(row.versions)),
    atMs: row.at_ms,
    hollow: row.hollow === 1,
  }));
}

interface RetainedValues {
  readonly seq: number;
  readonly changed: Uint8Array;
}

function remove(session: SqliteSession, thread: ThreadRow, rows: readonly HistoryRow[], plan: PrunePlan): number {
  // Decode everything before the first write, so that corrupt data cannot leave a partial prune.
  const remains = [...plan.valuesOnly].map(([seq, needs]) => loadRetainedValues(session, thread, seq, needs));
  const bySeq = new Map(rows.map((row) => [row.seq, row]));
  for (const { seq, changed } of remains) session.sql(replaceRemain).run(changed, thread.id, seq, thread.id, seq);
  for (const seq of plan.removed) session.sql(deleteRemain).run(thread.id, seq);
  for (const seq of [...plan.removed, ...plan.valuesOnly.keys()]) {
    const { ns, checkpointId, hollow } = bySeq.get(seq)!;
    if (hollow) continue;
    session.sql(deleteCheckpoint).run(thread.id, seq);
    session.sql(deleteWritesOf).run(thread.id, ns, checkpointId);
  }
  return plan.checkpoints;
}

function loadRetainedValues(
  session: SqliteSession,
  thread: ThreadRow,
  seq: number,
  needs: ReferencedChannels,
): RetainedValues {
  const row = session.sql<CommitRow>(selectCommit).get(thread.id, seq, thread.id, seq)!;
  const { values, changes } = stripCheckpoint(toCheckpoint(row), needs);
  return { seq, changed: packChanged(values, changes) };
}

/** Decodes the checkpoint as it was committed, or what pruning has left of it. */
function toCheckpoint(row: CommitRow): NewCheckpoint {
  const { values, changes } = unpackChanged(row.changed);
  return {
    ns: row.ns,
    checkpointId: row.checkpoint_id,
    parentId: row.parent_id,
    runId: row.run_id,
    step: row.step,
    ...readVersions(JSON.parse(row.versions)),
    values,
    ...(Object.keys(changes).length > 0 ? { changes } : {}),
    body: row.body,
    atMs: row.at_ms,
  };
}
