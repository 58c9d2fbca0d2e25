/** SQL that plans and applies a prune. Statements that modify a thread lock its head first (P17). */
import { deleteSpecsSql, notBeingDeleted } from "./delete-thread.ts";

export interface PruneStatements {
  readonly headSnapshot: string;
  readonly index: string;
  readonly written: string;
  readonly remove: string;
  readonly deleteRecords: string;
}

export function pruneStatements(schema: string): PruneStatements {
  return {
    headSnapshot: `SELECT h.epoch, h.seq, h.tickets, h.touched_at_ms, h.checkpoint_id, h.active_run, h.xmin::text
      FROM ${schema}.threads h WHERE h.thread_id = $1`,
    index: `SELECT k.seq, k.ns, k.checkpoint_id, k.run_id, k.versions, k.at_ms, k.hollow, octet_length(k.written)
      FROM ${schema}.checkpoints k WHERE k.thread_id = $1 AND k.seq > $2::bigint ORDER BY k.seq LIMIT $3::bigint`,
    written: `SELECT k.seq, k.written FROM unnest($2::bigint[]) u (seq) CROSS JOIN LATERAL (
      SELECT * FROM ${schema}.checkpoints WHERE thread_id = $1 AND seq = u.seq LIMIT 1) k`,
    remove: remove(schema),
    deleteRecords: `WITH deleted_runs AS (
        DELETE FROM ${schema}.runs d WHERE d.run_id = ANY ($2::text[])
          AND (d.thread_id, d.run_id) IN (SELECT * FROM unnest($1::text[], $2::text[]))
          AND d.status || '' NOT IN ('queued', 'running') AND d.pause_scope IS NULL RETURNING d.run_id
      ) ${deleteSpecsSql(schema)}`,
  };
}

export const headSnapshotFields = [
  "epoch",
  "seq",
  "tickets",
  "touchedMs",
  "checkpointId",
  "activeRun",
  "version",
] as const;
export const indexFields = ["seq", "ns", "checkpointId", "runId", "versions", "atMs", "hollow", "size"] as const;
export const writtenFields = ["seq", "blob"] as const;

/**
 * Defines the CTE `verdicts`, which locks the head and compares it with the caller's snapshot ($2 to $5, and row version
 * $9). $11 is a paused run that may hold the thread.
 */
function checkSnapshotCte(schema: string): string {
  return `locked AS MATERIALIZED (
      SELECT h.*, h.xmin::text AS version FROM ${schema}.threads h WHERE h.thread_id = $1 FOR UPDATE
    ), verdicts AS MATERIALIZED (
      SELECT l.thread_id, l.active_run, CASE
        WHEN l.active_run IS NOT NULL AND l.active_run IS DISTINCT FROM $11::text THEN 'busy'
        WHEN NOT ${notBeingDeleted(schema)} THEN 'deleting'
        WHEN (l.epoch, l.seq, l.tickets, l.touched_at_ms, l.version)
          IS DISTINCT FROM ($2::bigint, $3::bigint, $4::bigint, $5::bigint, $9::text) THEN 'again'
        ELSE 'ok' END AS verdict
      FROM locked l
    )`;
}

/**
 * Deletes checkpoints and their pending writes. $6 lists the commits, $7 whether each keeps some values, and $8 the
 * reduced values. $10 is an optional run to delete too. Returns no row for an unknown thread.
 *
 * A no-op update changes the head's row version, which invalidates the plans of concurrent prunes.
 */
function remove(schema: string): string {
  return `WITH ${checkSnapshotCte(schema)}, marked AS (
      UPDATE ${schema}.threads h SET seq = h.seq FROM verdicts j WHERE j.verdict = 'ok' AND h.thread_id = j.thread_id
      RETURNING h.xmin::text AS version
    ), found AS MATERIALIZED (
      SELECT k.*, u.stays, u.kept FROM verdicts j
      CROSS JOIN LATERAL unnest($6::bigint[], $7::boolean[], $8::bytea[]) u (seq, stays, kept)
      CROSS JOIN LATERAL (
        SELECT t.thread_id, t.seq, t.ns, t.checkpoint_id, t.hollow FROM ${schema}.checkpoints t
        WHERE j.verdict = 'ok' AND t.thread_id = j.thread_id AND t.seq = u.seq FOR UPDATE) k
    ), removed AS (
      DELETE FROM ${schema}.checkpoints d USING found f WHERE NOT f.stays AND d.thread_id = f.thread_id AND d.seq = f.seq
    ), emptied AS (
      UPDATE ${schema}.checkpoints d SET hollow = true, versions = '{}', sources = '{}', body = '',
        written = coalesce(f.kept, d.written)
      FROM found f WHERE f.stays AND d.thread_id = f.thread_id AND d.seq = f.seq
    ), deleted_writes AS (
      DELETE FROM ${schema}.writes d USING found f
      WHERE NOT f.hollow AND d.thread_id = f.thread_id AND d.ns = f.ns AND d.checkpoint_id = f.checkpoint_id
    ), deleted_runs AS (
      DELETE FROM ${schema}.runs d USING verdicts j WHERE j.verdict = 'ok' AND d.run_id = $10 AND d.thread_id = j.thread_id
      RETURNING d.run_id
    ), deleted_specs AS (${deleteSpecsSql(schema)})
    SELECT verdict, active_run, (SELECT count(*) FROM found WHERE NOT hollow), (SELECT version FROM marked) FROM verdicts`;
}

export const removeFields = ["verdict", "activeRun", "deleted", "version"] as const;
