/**
 * SQL that deletes a thread atomically, by ID or by age. Even a large thread takes one transaction, because batches would expose
 * partial history, which corrupts a LangGraph.js `DeltaChannel`. A "deleting" flag would outlive a crash.
 */
import { Buffer } from "node:buffer";
import { runsOf } from "./shared-fragments.ts";

/** Above either limit in any table, a thread is deleted without locking its head for the duration. */
const largeThreadRows = 2_000;
const largeThreadBytes = 32 * 1024 * 1024;
/** How many runs are deleted between checks that the head is unchanged. */
const runsPerChunk = 500;
/** The statement timeout for deleting a large thread. */
export const largeDeletionTimeoutMs: number = 10 * 60 * 1000;
/** The SQLSTATE (object_in_use) with which a large deletion rolls back if the thread is in use. */
export const threadInUseSqlState = "55006";

/** The state of the head that must stay unchanged for a large deletion to succeed. */
export interface ThreadCounters {
  readonly epoch: number;
  readonly seq: number;
  readonly tickets: number;
  /** A wake-up can give the thread an active run without changing a counter. */
  readonly isHeld: boolean;
}

export interface DeletionStatements {
  readonly deleteThread: string;
  deleteLarge(threadId: string, seen: ThreadCounters, beforeMs: number | null): string;
  /**
   * Checks whether thread $1 still has data from up to epoch $2 or ticket $3. The row lock makes the result as durable
   * as a write.
   */
  readonly hasOldData: string;
  /** Postpones the expiry of a thread. */
  readonly touch: string;
  /** Lists the threads that have expired. */
  readonly listExpired: string;
}

export function deletionStatements(schema: string): DeletionStatements {
  return {
    deleteThread: deleteThread(schema),
    deleteLarge: (threadId, seen, beforeMs) => deleteLarge(schema, threadId, seen, beforeMs),
    hasOldData: `SELECT (SELECT k.epoch FROM ${schema}.checkpoints k WHERE k.thread_id = $1 ORDER BY k.seq LIMIT 1) <= $2::bigint
      OR EXISTS (SELECT FROM ${runsOf(schema, "$1")} r WHERE r.ticket <= $3::bigint)
      FROM ${schema}.threads h WHERE h.thread_id = $1 FOR UPDATE OF h`,
    touch: `UPDATE ${schema}.threads h SET touched_at_ms = $2::bigint,
        touched_hour = CASE WHEN h.touched_hour IS NOT NULL THEN $3::integer END
      WHERE h.thread_id = $1 AND h.touched_at_ms < $2::bigint`,
    listExpired: `SELECT h.thread_id FROM ${schema}.threads h WHERE h.touched_hour <= $2::integer AND h.touched_at_ms < $1::bigint
      AND h.active_run IS NULL ORDER BY h.touched_hour LIMIT $3::bigint`,
  };
}

/**
 * A condition that is true if no large deletion of the thread is running, and prevents one until the statement ends. It
 * never waits, because that would tie up a connection needed for commits.
 */
export function notBeingDeleted(schema: string): string {
  return `pg_try_advisory_xact_lock_shared(${lockOf(schema, "$1")})`;
}

/**
 * Locking this invalid thread ID allows one large deletion per store, since each occupies one of a pooler's few
 * connections.
 */
const anyThread = "''";

function lockOf(schema: string, threadId: string): string {
  return `hashtextextended('agentmatic ${schema} ' || ${threadId}, 0)`;
}

/** Uses an array instead of a join, which would be planned as a full scan if one thread has most of the runs. */
export function deleteSpecsSql(schema: string): string {
  return `DELETE FROM ${schema}.specs d WHERE d.run_id = ANY (ARRAY(SELECT run_id FROM deleted_runs))`;
}

/** The thread's row remains as a tombstone with a higher epoch, so that old fences stay invalid. */
const setTombstone = `epoch = h.epoch + 1, holder_nonce = '', commit_id = NULL, seq = 0, checkpoint_id = NULL, run_id = NULL,
  active_run = NULL, first_run = NULL, requeued_ticket = NULL, touched_hour = NULL, message_count = 0`;

/**
 * Deletes thread $1 if it was last used before $2 (or $2 is null). $3 is an unfinished run that may be deleted with it.
 * Returns no row for an unknown thread. The verdict `large` means that `deleteLarge` must be used.
 */
function deleteThread(schema: string): string {
  const rows = (table: string) => `DELETE FROM ${schema}.${table} d USING verdicts j
      WHERE j.verdict = 'ok' AND d.thread_id = j.thread_id`;
  const threadRows = (table: string) => `${schema}.${table} t WHERE t.thread_id = l.thread_id`;
  const runs = `${runsOf(schema, "$1")} t`;
  const exceedsLimits = (
    source: string,
    bytes: string,
  ) => `(SELECT count(*) > ${largeThreadRows} OR sum(bytes) > ${largeThreadBytes} FROM (
          SELECT ${bytes} AS bytes FROM ${source} LIMIT ${largeThreadRows + 1}) x)`;
  const input = `(SELECT octet_length(s.input) FROM ${schema}.specs s WHERE s.run_id = t.run_id)`;
  return `WITH seen AS MATERIALIZED (
      SELECT h.epoch, h.seq, h.tickets, h.message_count FROM ${schema}.threads h WHERE h.thread_id = $1
    ), locked AS MATERIALIZED (
      SELECT h.* FROM ${schema}.threads h WHERE h.thread_id = $1 FOR UPDATE
    ), verdicts AS MATERIALIZED (
      -- Equal counters prove that the thread did not change between the snapshot and the lock.
      SELECT l.thread_id, l.active_run, l.epoch, l.seq, l.tickets, CASE
        WHEN l.active_run IS NOT NULL AND (l.active_run IS DISTINCT FROM $3::text OR l.waiting > 0) THEN 'busy'
        WHEN (s.epoch, s.seq, s.tickets, s.message_count) IS DISTINCT FROM (l.epoch, l.seq, l.tickets, l.message_count) THEN 'again'
        WHEN l.touched_hour IS NULL AND $2::bigint IS NOT NULL THEN 'gone'
        WHEN l.touched_at_ms >= $2::bigint THEN 'used'
        WHEN NOT ${notBeingDeleted(schema)} THEN 'deleting'
        WHEN ${exceedsLimits(threadRows("checkpoints"), "octet_length(t.written) + octet_length(t.body)")}
          OR ${exceedsLimits(threadRows("writes"), "octet_length(t.data)")} OR ${exceedsLimits(runs, input)} THEN 'large'
        ELSE 'ok' END AS verdict
      FROM locked l LEFT JOIN seen s ON true
    ), emptied AS (
      UPDATE ${schema}.threads h SET ${setTombstone} FROM verdicts j WHERE j.verdict = 'ok' AND h.thread_id = j.thread_id
    ), deleted_checkpoints AS (${rows("checkpoints")}), deleted_writes AS (${rows("writes")}),
    deleted_messages AS (${rows("messages")}), deleted_runs AS (
      DELETE FROM ${schema}.runs d WHERE d.run_id = ANY (ARRAY(
        SELECT t.run_id FROM ${runs} WHERE (SELECT j.verdict = 'ok' FROM verdicts j)))
      RETURNING d.run_id
    ), deleted_specs AS (${deleteSpecsSql(schema)})
    SELECT verdict, active_run, epoch, seq, tickets FROM verdicts`;
}

export const deleteThreadFields = ["verdict", "activeRun", "epoch", "seq", "tickets"] as const;

/**
 * Deletes a large thread in one transaction, updating the head last. If a run has started meanwhile, it rolls back with
 * `threadInUseSqlState`. That run may be waiting for a deleted row, so the head is rechecked between chunks. The
 * session's statement timeout becomes the lock timeout.
 *
 * A DO block takes no parameters, so the thread ID is embedded as hex.
 */
function deleteLarge(
  schema: string,
  threadId: string,
  { epoch, seq, tickets, isHeld }: ThreadCounters,
  beforeMs: number | null,
): string {
  const unchanged = `h.thread_id = id AND (h.epoch, h.seq, h.tickets) = (${epoch}, ${seq}, ${tickets})
    AND (h.active_run IS NOT NULL) = ${isHeld}
    ${beforeMs === null ? "" : `AND h.touched_at_ms < ${beforeMs}`}`;
  const abortIfNotFound = `IF NOT FOUND THEN RAISE 'the thread is in use, and is not deleted' USING ERRCODE = '${threadInUseSqlState}'; END IF;`;
  const checkUnchanged = `PERFORM FROM ${schema}.threads h WHERE ${unchanged}; ${abortIfNotFound}`;
  return `DO $limit$ BEGIN PERFORM set_config('lock_timeout', current_setting('statement_timeout'), true); END $limit$;
SET LOCAL statement_timeout = ${largeDeletionTimeoutMs};
SET LOCAL enable_seqscan = off;
SET LOCAL jit = off;
DO $deletion$
DECLARE
  id text := convert_from(decode('${Buffer.from(threadId).toString("hex")}', 'hex'), 'UTF8');
  part record;
BEGIN
  PERFORM WHERE pg_try_advisory_xact_lock(${lockOf(schema, anyThread)}) AND pg_try_advisory_xact_lock(${lockOf(schema, "id")});
  ${abortIfNotFound}
  ${checkUnchanged}
  DELETE FROM ${schema}.checkpoints d WHERE d.thread_id = id;
  FOR part IN SELECT DISTINCT w.ns, w.checkpoint_id FROM ${schema}.writes w WHERE w.thread_id = id LOOP
    ${checkUnchanged}
    DELETE FROM ${schema}.writes d WHERE d.thread_id = id AND d.ns = part.ns AND d.checkpoint_id = part.checkpoint_id;
  END LOOP;
  FOR part IN SELECT array_agg(r.run_id) AS ids FROM ${runsOf(schema, "id")} r GROUP BY r.ticket / ${runsPerChunk} LOOP
    ${checkUnchanged}
    DELETE FROM ${schema}.runs d WHERE d.run_id = ANY (part.ids);
    DELETE FROM ${schema}.specs d WHERE d.run_id = ANY (part.ids);
  END LOOP;
  UPDATE ${schema}.threads h SET ${setTombstone} WHERE ${unchanged};
  ${abortIfNotFound}
  -- The run being deleted may have added pending writes, which do not change the head.
  IF ${isHeld} THEN DELETE FROM ${schema}.writes d WHERE d.thread_id = id; END IF;
  -- A thread has few messages, and none can arrive now that its head is locked.
  DELETE FROM ${schema}.messages d WHERE d.thread_id = id;
END
$deletion$`;
}
