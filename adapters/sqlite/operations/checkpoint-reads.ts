/**
 * Reads checkpoints and raw commits, and lists the threads and namespaces that have them. A row holds only the channels
 * that its commit changed, so a read collects the others from the rows that `versions` references.
 */

import { type ChangedValues, unpackChanged } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import {
  collectChannelData,
  readVersions,
  type Versions,
} from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type {
  CheckpointQuery,
  CommitsQuery,
  NamespaceQuery,
  NewCheckpoint,
  StoredCheckpoint,
  StoredCommit,
  TaskWriteKind,
  TaskWrites,
  ThreadsQuery,
} from "../../../src/storage/checkpoint/saver.ts";
import type { SqliteSession } from "../connection/connection.ts";
import {
  selectAnyInNamespace,
  selectBefore,
  selectChanged,
  selectCheckpointById,
  selectCommits,
  selectNamespaces,
  selectNewest,
  selectOfRunBefore,
  selectRetainedValues,
  selectTaskWrites,
  selectThreads,
} from "../sql/statements.ts";
import { findThread, type ThreadRow } from "./thread-row.ts";

interface CheckpointRow {
  readonly seq: number;
  readonly ns: string;
  readonly checkpoint_id: string;
  readonly parent_id: string | null;
  readonly run_id: string;
  readonly step: number;
  readonly epoch: number;
  readonly versions: string;
  readonly body: Uint8Array;
  readonly changed: Uint8Array;
  readonly at_ms: number;
}

export interface MetadataRow {
  readonly seq: number;
  readonly ns: string;
  readonly checkpoint_id: string;
  readonly run_id: string;
  readonly versions: string;
  readonly at_ms: number;
  /** 1 if the checkpoint is already pruned. */
  readonly hollow: number;
}

export interface CommitRow extends MetadataRow {
  readonly parent_id: string | null;
  readonly step: number;
  readonly epoch: number;
  readonly body: Uint8Array;
  readonly changed: Uint8Array;
}

interface WriteRow {
  readonly task_id: string;
  readonly path: string;
  readonly kind: TaskWriteKind;
  readonly data: Uint8Array;
}

export function getCheckpoint(
  session: SqliteSession,
  threadId: string,
  ns: string,
  checkpointId: string | undefined,
): StoredCheckpoint | undefined {
  const thread = findThread(session, threadId);
  if (!thread) return undefined;
  const wanted = checkpointId ?? (ns === "" ? thread.checkpoint_id : undefined);
  if (wanted === null) return undefined;
  const row = wanted === undefined ? newestOf(session, thread, ns) : findById(session, thread, ns, wanted);
  return row && toStoredCheckpoint(session, threadId, thread, row);
}

export function listCheckpoints(
  session: SqliteSession,
  { threadId, ns = "", before, runId, limit }: CheckpointQuery,
): StoredCheckpoint[] {
  const thread = findThread(session, threadId);
  if (!thread) return [];
  const from = before === undefined ? undefined : findById(session, thread, ns, before);
  if (before !== undefined && !from) return [];
  const rangeParameters = [thread.id, ns, from?.seq ?? Number.MAX_SAFE_INTEGER];
  const rows =
    runId === undefined
      ? session.sql<CheckpointRow>(selectBefore).all(...rangeParameters, limit)
      : session.sql<CheckpointRow>(selectOfRunBefore).all(...rangeParameters, runId, limit);
  return rows.map((row) => toStoredCheckpoint(session, threadId, thread, row));
}

/** SQLite orders text by its UTF-8 bytes, which is by code point. */
export function listNamespaces(session: SqliteSession, { threadId, afterSeq, after, limit }: NamespaceQuery): string[] {
  const thread = findThread(session, threadId);
  if (!thread) return [];
  const rows = session
    .sql<{ ns: string }>(selectNamespaces)
    .all(thread.id, afterSeq, after ?? "", after ?? null, limit);
  return rows.map(({ ns }) => ns);
}

export function listThreads(session: SqliteSession, { after = "", limit }: ThreadsQuery): string[] {
  const rows = session.sql<{ thread: string }>(selectThreads).all(after, limit);
  return rows.map(({ thread }) => thread);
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

/** Decodes the checkpoint as it was committed, or what pruning has left of it. */
export function toCheckpoint(row: CommitRow): NewCheckpoint {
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

function findById(
  session: SqliteSession,
  thread: ThreadRow,
  ns: string,
  checkpointId: string,
): CheckpointRow | undefined {
  return session.sql<CheckpointRow>(selectCheckpointById).get(thread.id, ns, checkpointId);
}

function newestOf(session: SqliteSession, thread: ThreadRow, ns: string): CheckpointRow | undefined {
  // Every subgraph call looks up a new namespace. This index check avoids scanning the whole thread for it.
  if (!session.sql(selectAnyInNamespace).get(thread.id, ns)) return undefined;
  return session.sql<CheckpointRow>(selectNewest).get(thread.id, ns);
}

function toStoredCheckpoint(
  session: SqliteSession,
  threadId: string,
  thread: ThreadRow,
  row: CheckpointRow,
): StoredCheckpoint {
  const versions = readVersions(JSON.parse(row.versions));
  return {
    checkpoint: {
      threadId,
      ns: row.ns,
      checkpointId: row.checkpoint_id,
      parentId: row.parent_id,
      runId: row.run_id,
      step: row.step,
      seq: row.seq,
      epoch: row.epoch,
      ...versions,
      ...loadChannelData(session, threadId, thread, row, versions),
      body: row.body,
      ...(row.at_ms ? { atMs: row.at_ms } : {}),
    },
    writes: taskWritesOf(session, thread, row.ns, row.checkpoint_id),
  };
}

export function taskWritesOf(
  session: SqliteSession,
  thread: ThreadRow,
  ns: string,
  checkpointId: string,
): TaskWrites[] {
  const rows = session.sql<WriteRow>(selectTaskWrites).all(thread.id, ns, checkpointId);
  return rows.map(({ task_id, path, kind, data }) => ({ ns, checkpointId, taskId: task_id, path, kind, data }));
}

function loadChannelData(
  session: SqliteSession,
  threadId: string,
  thread: ThreadRow,
  row: CheckpointRow,
  versions: Versions,
): ReturnType<typeof collectChannelData> {
  const changedBy = new Map<number, ChangedValues>([[row.seq, unpackChanged(row.changed)]]);
  return collectChannelData(threadId, versions, (seq) => {
    const known = changedBy.get(seq);
    if (known) return known;
    const found =
      session.sql<{ changed: Uint8Array }>(selectChanged).get(thread.id, seq) ??
      session.sql<{ changed: Uint8Array }>(selectRetainedValues).get(thread.id, seq);
    if (!found) return undefined;
    const changed = unpackChanged(found.changed);
    changedBy.set(seq, changed);
    return changed;
  });
}
