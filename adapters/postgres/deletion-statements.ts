/** The statements that delete a thread: all of it, or nothing (docs/decisions/0026). */
import { Buffer } from "node:buffer";
import { runsOf } from "./fenced.ts";

/** A thread with more rows in one table, or more bytes, is large: its head is not held while they go. */
const rowsMax = 2_000;
const bytesMax = 32 * 1024 * 1024;
/** Runs that go between two looks at the head. */
const runsMax = 500;
/** Of a large thread's deletion. */
export const largeLimitMs: number = 10 * 60 * 1000;
/** The SQLSTATE by which that says that it has left the thread as it was: object_in_use. */
export const gaveWay = "55006";

/** A thread as it was when it was found large, and fit to be deleted. */
export interface Large {
  readonly epoch: number;
  readonly seq: number;
  readonly tickets: number;
}

export interface DeletionStatements {
  readonly deleteThread: string;
  deleteLarge(threadId: string, seen: Large, beforeMs: number | null): string;
  /**
   * Whether anything is left of thread $1 as it was at epoch $2, with $3 tickets. By its lock it is answered only once that is as
   * durable as a write.
   */
  readonly remains: string;
}

export function deletionStatements(schema: string): DeletionStatements {
  return {
    deleteThread: deleteThread(schema),
    deleteLarge: (threadId, seen, beforeMs) => deleteLarge(schema, threadId, seen, beforeMs),
    remains: `SELECT (SELECT k.epoch FROM ${schema}.checkpoints k WHERE k.thread_id = $1 ORDER BY k.seq LIMIT 1) <= $2::bigint
      OR EXISTS (SELECT FROM ${runsOf(schema, "$1")} r WHERE r.ticket <= $3::bigint)
      FROM ${schema}.threads h WHERE h.thread_id = $1 FOR UPDATE OF h`,
  };
}

/**
 * A condition: no large deletion of the thread is under way, and none begins until this statement is over. Nobody waits for one on
 * the server, where that would take a connection from the commits.
 */
export function notBeingDeleted(schema: string): string {
  return `pg_try_advisory_xact_lock_shared(${lockOf(schema, "$1")})`;
}

/** No thread has this id. One large deletion at a time in a store: behind a pooler each keeps one of few connections. */
const anyThread = "''";

function lockOf(schema: string, threadId: string): string {
  return `hashtextextended('agentmatic ${schema} ' || ${threadId}, 0)`;
}

/** By a list, not by a join: where one thread has most runs, that would be planned as a walk along all. */
export function lessSpecs(schema: string): string {
  return `DELETE FROM ${schema}.specs d WHERE d.run_id = ANY (ARRAY(SELECT run_id FROM less_runs))`;
}

/** The head stays, so that its epoch goes on and no old fence comes into force again. */
const emptied = `epoch = h.epoch + 1, held_by = '', commit_id = NULL, seq = 0, checkpoint_id = NULL, run_id = NULL,
  active_run = NULL, first_run = NULL, touched_hour = NULL`;

/**
 * $2: only where it was touched before that time; null for any. $3: a run that may go with it. Answers verdict, active run and
 * the three of `Large`; no row where there is no such thread. `large`: it may be deleted, but not by this statement.
 */
function deleteThread(schema: string): string {
  const rows = (table: string) => `DELETE FROM ${schema}.${table} d USING judged j
      WHERE j.verdict = 'ok' AND d.thread_id = j.thread_id`;
  const own = (table: string) => `${schema}.${table} t WHERE t.thread_id = l.thread_id`;
  const runs = `${runsOf(schema, "$1")} t`;
  const much = (those: string, bytes: string) => `(SELECT count(*) > ${rowsMax} OR sum(bytes) > ${bytesMax} FROM (
          SELECT ${bytes} AS bytes FROM ${those} LIMIT ${rowsMax + 1}) x)`;
  const input = `(SELECT octet_length(s.input) FROM ${schema}.specs s WHERE s.run_id = t.run_id)`;
  return `WITH seen AS MATERIALIZED (
      SELECT h.epoch, h.seq, h.tickets FROM ${schema}.threads h WHERE h.thread_id = $1
    ), locked AS MATERIALIZED (
      SELECT h.* FROM ${schema}.threads h WHERE h.thread_id = $1 FOR UPDATE
    ), judged AS MATERIALIZED (
      -- Each of the three only grows: equal, they say that nothing came between this statement's view and its lock.
      SELECT l.thread_id, l.active_run, l.epoch, l.seq, l.tickets, CASE
        WHEN l.active_run IS NOT NULL AND (l.active_run IS DISTINCT FROM $3::text OR l.waiting > 0) THEN 'busy'
        WHEN (s.epoch, s.seq, s.tickets) IS DISTINCT FROM (l.epoch, l.seq, l.tickets) THEN 'again'
        WHEN l.touched_hour IS NULL AND $2::bigint IS NOT NULL THEN 'gone'
        WHEN l.touched_ms >= $2::bigint THEN 'used'
        WHEN NOT ${notBeingDeleted(schema)} THEN 'deleting'
        WHEN ${much(own("checkpoints"), "octet_length(t.written) + octet_length(t.body)")}
          OR ${much(own("writes"), "octet_length(t.data)")} OR ${much(runs, input)} THEN 'large'
        ELSE 'ok' END AS verdict
      FROM locked l LEFT JOIN seen s ON true
    ), emptied AS (
      UPDATE ${schema}.threads h SET ${emptied} FROM judged j WHERE j.verdict = 'ok' AND h.thread_id = j.thread_id
    ), less_checkpoints AS (${rows("checkpoints")}), less_writes AS (${rows("writes")}), less_runs AS (
      DELETE FROM ${schema}.runs d WHERE d.run_id = ANY (ARRAY(
        SELECT t.run_id FROM ${runs} WHERE (SELECT j.verdict = 'ok' FROM judged j)))
      RETURNING d.run_id
    ), less_specs AS (${lessSpecs(schema)})
    SELECT verdict, active_run, epoch, seq, tickets FROM judged`;
}

/**
 * One message, so one transaction, in which the rows go first and the head last. Where a run has come by then it fails with
 * `gaveWay`, and so all is back. Such a run may wait for a task's write or for a record, so that the head is looked at as those
 * go. What was the session's limit for a statement is here the limit for each wait for a row.
 *
 * A block takes no parameters: the id stands in it as hexadecimal digits.
 */
function deleteLarge(
  schema: string,
  threadId: string,
  { epoch, seq, tickets }: Large,
  beforeMs: number | null,
): string {
  const unchanged = `h.thread_id = id AND (h.epoch, h.seq, h.tickets) = (${epoch}, ${seq}, ${tickets})
    ${beforeMs === null ? "" : `AND h.touched_ms < ${beforeMs}`}`;
  const orGiveWay = `IF NOT FOUND THEN RAISE 'the thread is in use, and is not deleted' USING ERRCODE = '${gaveWay}'; END IF;`;
  const look = `PERFORM FROM ${schema}.threads h WHERE ${unchanged}; ${orGiveWay}`;
  return `DO $limit$ BEGIN PERFORM set_config('lock_timeout', current_setting('statement_timeout'), true); END $limit$;
SET LOCAL statement_timeout = ${largeLimitMs};
SET LOCAL enable_seqscan = off;
SET LOCAL jit = off;
DO $deletion$
DECLARE
  id text := convert_from(decode('${Buffer.from(threadId).toString("hex")}', 'hex'), 'UTF8');
  held boolean := (SELECT h.active_run IS NOT NULL FROM ${schema}.threads h WHERE h.thread_id = id);
  part record;
BEGIN
  PERFORM WHERE pg_try_advisory_xact_lock(${lockOf(schema, anyThread)}) AND pg_try_advisory_xact_lock(${lockOf(schema, "id")});
  ${orGiveWay}
  ${look}
  DELETE FROM ${schema}.checkpoints d WHERE d.thread_id = id;
  FOR part IN SELECT DISTINCT w.ns, w.checkpoint_id FROM ${schema}.writes w WHERE w.thread_id = id LOOP
    ${look}
    DELETE FROM ${schema}.writes d WHERE d.thread_id = id AND d.ns = part.ns AND d.checkpoint_id = part.checkpoint_id;
  END LOOP;
  FOR part IN SELECT array_agg(r.run_id) AS ids FROM ${runsOf(schema, "id")} r GROUP BY r.ticket / ${runsMax} LOOP
    ${look}
    DELETE FROM ${schema}.runs d WHERE d.run_id = ANY (part.ids);
    DELETE FROM ${schema}.specs d WHERE d.run_id = ANY (part.ids);
  END LOOP;
  UPDATE ${schema}.threads h SET ${emptied} WHERE ${unchanged};
  ${orGiveWay}
  -- Of a run that goes with the thread: its tasks' writes change no head.
  IF held THEN DELETE FROM ${schema}.writes d WHERE d.thread_id = id; END IF;
END
$deletion$`;
}
