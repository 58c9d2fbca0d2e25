/** The statements about a thread's history as a whole. Those that change it lock its head first (P17). */
import { live } from "./fenced.ts";

export interface HistoryStatements {
  readonly commits: string;
  readonly threads: string;
  readonly touch: string;
  readonly idle: string;
  readonly standing: string;
  readonly index: string;
  readonly written: string;
}

export function historyStatements(schema: string): HistoryStatements {
  return {
    // Rows of two parts: 0 commits, oldest first; 1 writes beside their checkpoints, in order.
    commits: `WITH page AS MATERIALIZED (
        SELECT k.* FROM ${schema}.checkpoints k WHERE k.thread_id = $1 AND k.seq > $2::bigint
        ORDER BY k.seq LIMIT $3::bigint
      ), places AS (SELECT DISTINCT p.ns, p.checkpoint_id FROM page p WHERE NOT p.hollow)
      SELECT 0 AS part, p.seq, p.epoch, p.hollow, p.ns, p.checkpoint_id AS a, p.parent_id AS b, p.run_id AS c, NULL AS d,
        p.step, p.at_ms, p.versions, p.written, p.body FROM page p
      UNION ALL
      SELECT 1, NULL, NULL, NULL, w.ns, w.checkpoint_id, w.path, w.task_id, w.kind, NULL, NULL, NULL, w.data, NULL
      FROM places p CROSS JOIN LATERAL (SELECT w.* FROM ${schema}.writes w
        WHERE w.thread_id = $1 AND w.ns = p.ns AND w.checkpoint_id = p.checkpoint_id) w
      ORDER BY part, seq, b, c, d`,
    threads: `SELECT h.thread_id FROM ${schema}.threads h WHERE h.thread_id > $1 AND h.seq > 0
      ORDER BY h.thread_id LIMIT $2::bigint`,
    touch: `UPDATE ${schema}.threads h SET touched_ms = $2::bigint,
        touched_hour = CASE WHEN h.touched_hour IS NOT NULL THEN $3::integer END
      WHERE h.thread_id = $1 AND h.touched_ms < $2::bigint`,
    idle: `SELECT h.thread_id FROM ${schema}.threads h WHERE h.touched_hour <= $2::integer AND h.touched_ms < $1::bigint
      AND h.active_run IS NULL ORDER BY h.touched_hour, h.thread_id LIMIT $3::bigint`,
    standing: `SELECT h.epoch, h.seq, h.tickets, h.touched_ms, h.checkpoint_id, h.active_run, h.xmin::text
      FROM ${schema}.threads h WHERE h.thread_id = $1`,
    index: `SELECT k.seq, k.ns, k.checkpoint_id, k.run_id, k.versions, k.at_ms, k.hollow, octet_length(k.written)
      FROM ${schema}.checkpoints k WHERE k.thread_id = $1 AND k.seq > $2::bigint ORDER BY k.seq LIMIT $3::bigint`,
    written: `SELECT k.seq, k.written FROM unnest($2::bigint[]) u (seq) CROSS JOIN LATERAL (
      SELECT * FROM ${schema}.checkpoints WHERE thread_id = $1 AND seq = u.seq LIMIT 1) k`,
  };
}

export interface RemovalStatements {
  readonly remove: string;
  readonly removeRuns: string;
  readonly deleteThread: string;
}

/** Each answers one row: verdict and active run, and where rows are named how many; none where there is no such thread. */
export function removalStatements(schema: string): RemovalStatements {
  return {
    remove: remove(schema),
    removeRuns: `WITH ${asSeen(schema)}, oldest AS (
        SELECT r.run_id FROM judged j CROSS JOIN LATERAL (
          SELECT t.run_id FROM ${schema}.runs t WHERE j.verdict = 'ok' AND t.thread_id = j.thread_id AND t.status NOT IN ${live}
          ORDER BY t.ticket LIMIT $6::bigint FOR UPDATE) r
      ), less_runs AS (
        DELETE FROM ${schema}.runs d WHERE d.run_id = ANY (ARRAY(SELECT run_id FROM oldest)) RETURNING d.run_id
      ), ${lessSpecs(schema)}
      SELECT verdict, active_run, (SELECT count(*) FROM oldest) FROM judged`,
    deleteThread: deleteThread(schema),
  };
}

/** `judged`: the thread's head, locked, and whether it is as the caller saw it: from $2 on, and in this `version` of its row. */
function asSeen(schema: string, version?: string): string {
  return `locked AS MATERIALIZED (
      SELECT h.*, h.xmin::text AS version FROM ${schema}.threads h WHERE h.thread_id = $1 FOR UPDATE
    ), judged AS MATERIALIZED (
      SELECT l.thread_id, l.active_run, CASE
        WHEN l.active_run IS NOT NULL THEN 'busy'
        WHEN (l.epoch, l.seq, l.tickets, l.touched_ms)
          IS DISTINCT FROM ($2::bigint, $3::bigint, $4::bigint, $5::bigint) THEN 'again'
        ${version ? `WHEN l.version <> ${version}::text THEN 'again'` : ""}
        ELSE 'ok' END AS verdict
      FROM locked l
    )`;
}

/**
 * Takes checkpoints away, with the writes beside them: rows by commit number ($6), whether something of them stays ($7),
 * and what, where that is less than there is ($8); and with them the record of a run ($10), if not null. Counts the
 * checkpoints that were there until now.
 *
 * No column of the head changes by that, but its row is written: so a removal that was planned before this one finds another
 * version than it saw ($9). The new version is answered last.
 */
function remove(schema: string): string {
  return `WITH ${asSeen(schema, "$9")}, marked AS (
      UPDATE ${schema}.threads h SET seq = h.seq FROM judged j WHERE j.verdict = 'ok' AND h.thread_id = j.thread_id
      RETURNING h.xmin::text AS version
    ), found AS MATERIALIZED (
      SELECT k.*, u.stays, u.kept FROM judged j
      CROSS JOIN LATERAL unnest($6::bigint[], $7::boolean[], $8::bytea[]) u (seq, stays, kept)
      CROSS JOIN LATERAL (
        SELECT t.thread_id, t.seq, t.ns, t.checkpoint_id, t.hollow FROM ${schema}.checkpoints t
        WHERE j.verdict = 'ok' AND t.thread_id = j.thread_id AND t.seq = u.seq FOR UPDATE) k
    ), removed AS (
      DELETE FROM ${schema}.checkpoints d USING found f WHERE NOT f.stays AND d.thread_id = f.thread_id AND d.seq = f.seq
    ), emptied AS (
      UPDATE ${schema}.checkpoints d SET hollow = true, versions = '\\x7b7d', sources = '{}', body = '',
        written = coalesce(f.kept, d.written)
      FROM found f WHERE f.stays AND d.thread_id = f.thread_id AND d.seq = f.seq
    ), less_writes AS (
      DELETE FROM ${schema}.writes d USING found f
      WHERE NOT f.hollow AND d.thread_id = f.thread_id AND d.ns = f.ns AND d.checkpoint_id = f.checkpoint_id
    ), less_runs AS (
      DELETE FROM ${schema}.runs d USING judged j WHERE j.verdict = 'ok' AND d.run_id = $10 AND d.thread_id = j.thread_id
      RETURNING d.run_id
    ), ${lessSpecs(schema)}
    SELECT verdict, active_run, (SELECT count(*) FROM found WHERE NOT hollow), (SELECT version FROM marked) FROM judged`;
}

/** By a list, not by a join: where one thread has most runs, that would be planned as a walk along all. */
function lessSpecs(schema: string): string {
  return `less_specs AS (DELETE FROM ${schema}.specs d WHERE d.run_id = ANY (ARRAY(SELECT run_id FROM less_runs)))`;
}

/** $2: only where it was touched before that time; null for any. $3: `large` where it has more rows than that. */
function deleteThread(schema: string): string {
  const rows = (table: string) => `DELETE FROM ${schema}.${table} d USING judged j
      WHERE j.verdict = 'ok' AND d.thread_id = j.thread_id`;
  const many = (table: string) => `(SELECT count(*) FROM (
          SELECT FROM ${schema}.${table} t WHERE t.thread_id = l.thread_id LIMIT $3::bigint + 1) x) > $3::bigint`;
  return `WITH seen AS MATERIALIZED (
      SELECT h.epoch, h.seq, h.tickets FROM ${schema}.threads h WHERE h.thread_id = $1
    ), locked AS MATERIALIZED (
      SELECT h.* FROM ${schema}.threads h WHERE h.thread_id = $1 FOR UPDATE
    ), judged AS MATERIALIZED (
      -- Each of the three only grows: equal, they say that nothing came between this statement's view and its lock.
      SELECT l.thread_id, l.active_run, CASE
        WHEN l.active_run IS NOT NULL THEN 'busy'
        WHEN (s.epoch, s.seq, s.tickets) IS DISTINCT FROM (l.epoch, l.seq, l.tickets) THEN 'again'
        WHEN l.touched_hour IS NULL AND $2::bigint IS NOT NULL THEN 'gone'
        WHEN l.touched_ms >= $2::bigint THEN 'used'
        WHEN ${many("checkpoints")} OR ${many("runs")} THEN 'large'
        ELSE 'ok' END AS verdict
      FROM locked l LEFT JOIN seen s ON true
    ), emptied AS (
      UPDATE ${schema}.threads h SET epoch = h.epoch + 1, holder = '', commit_id = NULL, seq = 0, checkpoint_id = NULL,
        run_id = NULL, touched_hour = NULL FROM judged j WHERE j.verdict = 'ok' AND h.thread_id = j.thread_id
    ), less_checkpoints AS (${rows("checkpoints")}), less_writes AS (${rows("writes")}), less_runs AS (
      ${rows("runs")} RETURNING d.run_id
    ), ${lessSpecs(schema)}
    SELECT verdict, active_run FROM judged`;
}
