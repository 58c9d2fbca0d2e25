/**
 * Removes part of a thread's history: its old checkpoints, or one run. Values that are still referenced move to
 * `agentmatic_remains`, so that checkpoint reads need not skip them.
 */

import { acceptsMessages } from "../../../src/run/lifecycle/pause-transitions.ts";
import { packChanged } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import { readVersions } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import {
  type HistoryRow,
  type PrunePlan,
  planPrune,
  planRunRemoval,
  type ReferencedChannels,
  stripCheckpoint,
} from "../../../src/storage/checkpoint/prune-plan.ts";
import type { PruneRequest } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle } from "../../../src/storage/checkpoint/store-errors.ts";
import type { SqliteSession } from "../connection/connection.ts";
import {
  deleteCheckpoint,
  deleteRetainedValues,
  deleteRun,
  deleteSpec,
  deleteWritesOf,
  replaceRetainedValues,
  selectCommit,
  selectHistory,
} from "../sql/statements.ts";
import { type CommitRow, type MetadataRow, toCheckpoint } from "./checkpoint-reads.ts";
import { findRun } from "./runs.ts";
import { findThread, type ThreadRow } from "./thread-row.ts";

export function prune(session: SqliteSession, { threadId, ...request }: PruneRequest): number {
  const thread = findThread(session, threadId);
  if (!thread) return 0;
  if (!findRun(session, thread.active ?? "")?.record.state.pause) checkIdle(threadId, thread.active);
  const rows = historyOf(session, thread);
  return remove(session, thread, rows, planPrune(rows, thread.checkpoint_id, request));
}

export function removeRun(session: SqliteSession, runId: string): void {
  const run = findRun(session, runId);
  if (!run) return;
  const { threadId } = run.record.spec;
  const thread = findThread(session, threadId)!;
  checkIdle(threadId, thread.active);
  const rows = historyOf(session, thread);
  remove(session, thread, rows, planRunRemoval(rows, thread.checkpoint_id, run.record));
  deleteRecord(session, run.id);
}

export function deleteRecords(session: SqliteSession, threadId: string, runIds: readonly string[]): void {
  for (const runId of runIds) {
    const run = findRun(session, runId);
    if (run?.record.spec.threadId === threadId && !acceptsMessages(run.record.state)) deleteRecord(session, run.id);
  }
}

function deleteRecord(session: SqliteSession, id: number): void {
  session.sql(deleteSpec).run(id);
  session.sql(deleteRun).run(id);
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
  for (const { seq, changed } of remains)
    session.sql(replaceRetainedValues).run(changed, thread.id, seq, changed, thread.id, seq);
  for (const seq of plan.removed) session.sql(deleteRetainedValues).run(thread.id, seq);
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
