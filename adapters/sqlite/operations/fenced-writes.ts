/**
 * Writes checkpoints and pending writes under a fence. Pending writes are kept as long as their checkpoint, because a
 * rollback or fork needs them.
 */

import { packChanged } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import { validateDeltas, versionsJson } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type { Commit, TaskWrites, TaskWritesRequest, WriteResult } from "../../../src/storage/checkpoint/saver.ts";
import { checkSizes } from "../../../src/storage/checkpoint/size-limits.ts";
import { commitConflict, fencedOut, finishOfInactiveRun } from "../../../src/storage/checkpoint/store-errors.ts";
import type { SqliteSession } from "../connection/connection.ts";
import type { SqlValue } from "../connection/driver.ts";
import {
  insertCheckpoint,
  insertTaskWrite,
  replaceCheckpoint,
  selectCommitMismatch,
  setHead,
  syncThreadRow,
} from "../sql/statements.ts";
import { checkText, checkTime } from "../sql/validate-values.ts";
import { consumeMessage } from "./mailbox.ts";
import { finish } from "./runs.ts";
import { cacheRowId, findThread, isFenceValid } from "./thread-row.ts";

/** A commit that was validated and encoded before its transaction starts. */
export interface PreparedCommit {
  readonly commit: Commit;
  readonly versions: string;
  readonly changed: Uint8Array;
}

/** Throws `InvalidArgument` for values that SQLite cannot store unchanged. */
export function prepareCommit(commit: Commit): PreparedCommit {
  const { checkpoint } = commit;
  checkText("commitId", commit.commitId);
  checkWrites(commit.writes ?? []);
  if (checkpoint) {
    checkText("checkpoint.ns", checkpoint.ns);
    checkText("checkpoint.checkpointId", checkpoint.checkpointId);
    checkText("checkpoint.parentId", checkpoint.parentId ?? "");
    checkText("checkpoint.runId", checkpoint.runId);
    checkTime("checkpoint.atMs", checkpoint.atMs ?? 0);
    const error = validateDeltas(checkpoint, commit.seq);
    if (error) throw error;
  }
  const tooBig = checkSizes(commit);
  if (tooBig) throw tooBig;
  return {
    commit,
    versions: checkpoint ? JSON.stringify(versionsJson(checkpoint)) : "",
    changed: packChanged(checkpoint?.values ?? {}, checkpoint?.changes),
  };
}

const ok: WriteResult = { ok: true };
/**
 * Larger commits always update the thread row. Their last columns would sit behind overflow pages, and one more page
 * write hardly matters.
 */
export const maxFastPathBytes = 4096;

/** `unfenced` is the test hook that accepts every commit and overwrites existing ones. */
export function writeCommit(session: SqliteSession, prepared: PreparedCommit, unfenced: boolean): WriteResult {
  const { commit } = prepared;
  const { fence, checkpoint, writes, finish: end } = commit;
  const cachedRowId = checkCommitFast(session, commit);
  const row = cachedRowId ?? checkCommit(session, commit, unfenced);
  if (row === undefined) return ok;
  const skipsThreadUpdate = cachedRowId !== undefined && !unfenced && canSkipThreadUpdate(prepared);
  if (!skipsThreadUpdate) session.sql(setHead).run(...headColumns(commit, row));
  if (checkpoint) storeCheckpoint(session, row, prepared, unfenced, skipsThreadUpdate ? commit.commitId : null);
  if (writes) for (const write of writes) insertWrite(session, row, write);
  for (const consumed of commit.consumed ?? []) consumeMessage(session, row, consumed);
  if (end) {
    finish(session, end);
    session.threadRowIds.delete(fence.threadId);
  }
  return ok;
}

export function putWrites(
  session: SqliteSession,
  { fence, writes }: TaskWritesRequest,
  unfenced: boolean,
): WriteResult {
  const thread = findThread(session, fence.threadId);
  if (!thread || !(unfenced || isFenceValid(thread, fence))) throw fencedOut(fence);
  for (const write of writes) insertWrite(session, thread.id, write);
  return ok;
}

/**
 * Checks the commit without fetching the thread row, which saves a quarter of the time. Returns the row ID, or
 * undefined if it is not cached, the fence or head differs, or the row must be synced first.
 */
function checkCommitFast(session: SqliteSession, commit: Commit): number | undefined {
  const { fence, expectedHead, seq, checkpoint, finish: end } = commit;
  const { threadId, epoch, nonce } = fence;
  const row = session.threadRowIds.get(threadId);
  if (row === undefined) return undefined;
  const atMs = checkpoint?.ns === "" ? (checkpoint.atMs ?? 0) : null;
  const mismatch = session
    .sql(selectCommitMismatch)
    .get(row, threadId, epoch, nonce, expectedHead, seq - 1, atMs, end?.runId ?? null);
  return mismatch ? undefined : row;
}

/**
 * Whether the commit can skip updating the thread row. A first commit cannot, because thread listing depends on that
 * row.
 */
function canSkipThreadUpdate({ commit: { seq, checkpoint, finish: end }, changed }: PreparedCommit): boolean {
  return seq > 1 && !end && checkpoint?.ns === "" && checkpoint.body.length + changed.length <= maxFastPathBytes;
}

/**
 * Checks the commit, syncs the thread row and returns its ID. Returns undefined if the commit is already stored, and
 * throws if it is rejected.
 */
function checkCommit(session: SqliteSession, commit: Commit, unfenced: boolean): number | undefined {
  const { fence, commitId, expectedHead, seq, finish: end } = commit;
  const thread = findThread(session, fence.threadId);
  if (!thread) throw fencedOut(fence);
  // A final commit clears the nonce, so a retry is recognized by its random commit ID instead.
  if (thread.commit_id === commitId && thread.seq === seq && thread.epoch === fence.epoch) return undefined;
  if (!unfenced) {
    if (!isFenceValid(thread, fence)) throw fencedOut(fence);
    if (thread.commit_id !== expectedHead || thread.seq !== seq - 1) {
      throw commitConflict(commit);
    }
    if (end && end.runId !== thread.active) throw finishOfInactiveRun(commit);
  }
  session.sql(syncThreadRow).run(thread.id);
  cacheRowId(session, fence.threadId, thread.id);
  return thread.id;
}

function headColumns({ commitId, seq, checkpoint }: Commit, row: number): SqlValue[] {
  const root = checkpoint?.ns === "" ? checkpoint : undefined;
  return [commitId, seq, root?.checkpointId ?? null, root?.runId ?? null, checkpoint?.atMs ?? 0, row];
}

function storeCheckpoint(
  session: SqliteSession,
  row: number,
  prepared: PreparedCommit,
  unfenced: boolean,
  commitId: string | null,
): void {
  const { fence, seq } = prepared.commit;
  const { ns, checkpointId, parentId, runId, step, body, atMs = 0 } = prepared.commit.checkpoint!;
  session
    .sql(unfenced ? replaceCheckpoint : insertCheckpoint)
    .run(
      row,
      seq,
      ns,
      checkpointId,
      parentId,
      runId,
      step,
      fence.epoch,
      prepared.versions,
      body,
      prepared.changed,
      atMs,
      commitId,
    );
}

function insertWrite(session: SqliteSession, row: number, write: TaskWrites): void {
  session.sql(insertTaskWrite).run(row, write.ns, write.checkpointId, write.taskId, write.kind, write.path, write.data);
}

/** Throws `InvalidArgument` for values that SQLite cannot store unchanged. */
export function checkWrites(writes: readonly TaskWrites[]): void {
  for (const { ns, checkpointId, taskId, path } of writes) {
    checkText("writes.ns", ns);
    checkText("writes.checkpointId", checkpointId);
    checkText("writes.taskId", taskId);
    checkText("writes.path", path);
  }
  const tooBig = checkSizes({ writes });
  if (tooBig) throw tooBig;
}
