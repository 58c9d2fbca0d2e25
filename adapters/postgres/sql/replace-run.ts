/** SQL that replaces a run record in any status (P37). It applies `planRunChange` to the locked head and run. */
import { notBeingDeleted } from "./delete-thread.ts";
import { recordColumns, recordFields } from "./run-record-columns.ts";
import { notifySql, successorOf, unfinishedStatuses } from "./shared-fragments.ts";
import { lowRowEstimate } from "./wake.ts";

/** The columns that `replaceRun` sets, in the order of its parameters from $5 on. */
const stateColumns = [
  ["status", "text"],
  ["revision", "bigint"],
  ["attempt", "bigint"],
  ["poison", "bigint"],
  ["owner", "text"],
  ["coordinator", "text"],
  ["claimed_seq", "bigint"],
  ["base_set", "boolean"],
  ["base", "text"],
  ["cancel_requested", "boolean"],
  ["outcome", "text::bytea"],
  ["history", "text::bytea"],
  ["pause_scope", "text"],
  ["due_ms", "bigint"],
  ["topics", "text"],
  ["claimable_as", "text"],
  ["woken_attempt", "bigint"],
  ["woken_at_ms", "bigint"],
] as const;

const firstStateParameter = 5;

/**
 * Replaces run $2 of thread $1 if it has revision $3. $4 is `RunChange.active` or null. With `withSpec`, the state is followed by the
 * spec, its input and its start checkpoint. Returns the record and the verdict `ok`, only the verdict `again`, or no row if it refuses.
 *
 * It does not lock the run during a large deletion, which could hold that row for minutes and then waits for the head.
 */
export function replaceRun(schema: string, withSpec: boolean): string {
  const assignments = stateColumns.map(([name, type], at) => `${name} = $${firstStateParameter + at}::${type}`);
  const specAt = firstStateParameter + stateColumns.length;
  const status = `$${firstStateParameter}::text`;
  const [isUnfinished, isPaused] = [`${status} IN ${unfinishedStatuses}`, `${status} = 'interrupted'`];
  const spec = withSpec
    ? `UPDATE ${schema}.specs s SET spec = $${specAt}::bytea, input = $${specAt + 1}::bytea, from_checkpoint_id = $${specAt + 2}::text
      FROM accepted WHERE s.run_id = $2 RETURNING s.spec`
    : `SELECT s.spec FROM ${schema}.specs s WHERE s.run_id = $2`;
  return `WITH locked AS MATERIALIZED (
      SELECT h.*, ${notBeingDeleted(schema)} AS is_kept FROM ${schema}.threads h WHERE h.thread_id = $1 FOR UPDATE
    ), planned AS MATERIALIZED (
      SELECT l.*, r.ticket, r.status IN ${unfinishedStatuses} AND l.active_run <> $2 AS was_waiting,
        ${isUnfinished} AND coalesce(l.active_run <> $2, false) AS is_waiting, CASE
        WHEN NOT (${isUnfinished} OR ${isPaused}) THEN CASE WHEN l.active_run = $2 THEN 'release' ELSE 'none' END
        WHEN l.active_run <> $2 THEN CASE WHEN $4::boolean IS NOT TRUE THEN 'none' END
        WHEN l.active_run IS NULL THEN CASE WHEN $4::boolean OR ${isUnfinished} THEN 'take' ELSE 'none' END
        WHEN ${isUnfinished} THEN 'none'
        WHEN NOT $4::boolean THEN 'release'
        WHEN r.status IN ${unfinishedStatuses} THEN 'fence' ELSE 'none' END AS effect
      FROM locked l CROSS JOIN LATERAL (
        SELECT t.ticket, t.status FROM ${schema}.runs t
        WHERE l.is_kept AND t.run_id = $2 AND t.thread_id || '' = l.thread_id AND t.revision = $3::bigint FOR UPDATE) r
    ), verdicts AS MATERIALIZED (
      SELECT p.*, x.run_id AS next_run,
        CASE WHEN p.effect = 'release' AND p.waiting > 0 AND x.run_id IS NULL THEN 'again' ELSE 'ok' END AS verdict
      FROM planned p LEFT JOIN LATERAL (${successorOf(schema, "p", "p.effect = 'release'")}) x ON true WHERE p.effect IS NOT NULL
    ), accepted AS MATERIALIZED (
      SELECT *, CASE effect WHEN 'take' THEN $2 WHEN 'release' THEN next_run ELSE active_run END AS holder,
        is_waiting AND was_waiting IS NOT TRUE AS joins_queue FROM verdicts WHERE verdict = 'ok'
    ), written AS (
      UPDATE ${schema}.runs r SET ${assignments.join(", ")}, is_first = r.is_first AND NOT j.joins_queue
      FROM accepted j WHERE r.run_id = $2 RETURNING r.*
    ), stored_spec AS (${spec}), moved AS (
      UPDATE ${schema}.threads h SET active_run = j.holder, epoch = h.epoch + (j.effect IN ('release', 'fence'))::int,
        holder_nonce = CASE WHEN j.effect = 'none' THEN h.holder_nonce ELSE '' END,
        waiting = h.waiting + j.is_waiting::int - (j.was_waiting IS TRUE)::int - (j.next_run IS NOT NULL)::int,
        requeued_ticket = CASE WHEN j.joins_queue THEN least(h.requeued_ticket, j.ticket) ELSE h.requeued_ticket END
      FROM accepted j WHERE h.thread_id = $1 AND (j.effect <> 'none' OR j.is_waiting <> (j.was_waiting IS TRUE))
    )
    SELECT ${recordColumns("s", "none")}, j.holder IS NOT DISTINCT FROM $2, j.seq, v.verdict,
      ${notifySql(schema, "j.next_run IS NOT NULL", "j.")}
    FROM (SELECT verdict FROM verdicts UNION ALL SELECT 'again' FROM locked WHERE NOT is_kept) v
    LEFT JOIN accepted j ON true LEFT JOIN written r ON true LEFT JOIN stored_spec s ON true`;
}

/** Selects the entries of a batch as `e`, from an array for each of the leading columns, and then for each state column. */
function unnestEntries(leading: readonly string[]): string {
  const names = [...leading, ...stateColumns.map(([name]) => name)];
  return `unnest(${names.map((_, at) => `$${at + 1}::text[]`).join(", ")}) WITH ORDINALITY e (${names.join(", ")}, ordinal)`;
}

function assignFromEntry(alias: string): string {
  return stateColumns.map(([name, type]) => `${name} = ${alias}.${name}::${type}`).join(", ");
}

/**
 * Gives unfinished states to runs whose thread is free or their own, and makes each its thread's active run. The leading arrays are the
 * thread, run and expected revision. Returns the replaced records, and an empty one for each outdated entry, with their ordinals.
 *
 * It skips locked rows, so it never waits, and needs no order of locks (P17).
 */
export function replaceActiveRuns(schema: string): string {
  return `WITH entry AS MATERIALIZED (SELECT * FROM ${unnestEntries(["thread_id", "run_id", "expected"])}), locked AS MATERIALIZED (
      SELECT e.*, h.seq, h.active_run FROM entry e CROSS JOIN LATERAL (
        SELECT t.thread_id, t.seq, t.active_run FROM ${schema}.threads t
        WHERE t.thread_id = e.thread_id AND coalesce(t.active_run, e.run_id) = e.run_id FOR UPDATE SKIP LOCKED
      ) h CROSS JOIN LATERAL (
        SELECT FROM ${schema}.runs t
        WHERE t.run_id = e.run_id AND t.thread_id || '' = h.thread_id AND t.revision = e.expected::bigint FOR UPDATE SKIP LOCKED) r
    ), written AS (
      UPDATE ${schema}.runs r SET ${assignFromEntry("d")} FROM locked d
      WHERE r.run_id = d.run_id AND ${lowRowEstimate} RETURNING r.*, d.seq, d.ordinal
    ), taken AS (
      UPDATE ${schema}.threads h SET active_run = d.run_id, holder_nonce = '' FROM locked d
      WHERE h.thread_id = d.thread_id AND d.active_run IS NULL AND ${lowRowEstimate}
    )
    SELECT ${recordColumns("s", "none")}, true, r.seq, r.ordinal
    FROM written r CROSS JOIN LATERAL (SELECT t.spec FROM ${schema}.specs t WHERE t.run_id = r.run_id LIMIT 1) s
    UNION ALL SELECT ${recordFields.map(() => "NULL").join(", ")}, e.ordinal FROM entry e
    WHERE e.expected::bigint < (SELECT t.revision FROM ${schema}.runs t WHERE t.run_id = e.run_id)`;
}

/**
 * Replaces the spec and state of runs that hold no thread and have no pause, with states that have ended. It takes an array for each of the
 * thread, run, spec, input and expected revision, and then for each state column. A null spec stays as it is. Returns the replaced records.
 */
export function replaceEndedRuns(schema: string): string {
  return `WITH written AS (
      UPDATE ${schema}.runs r SET ${assignFromEntry("e")} FROM ${unnestEntries(["thread_id", "run_id", "spec", "input", "expected"])}
      WHERE r.run_id = ANY ($2::text[]) AND r.run_id = e.run_id AND r.thread_id || '' = e.thread_id AND r.revision = e.expected::bigint
        AND r.status || '' NOT IN ${unfinishedStatuses} AND r.pause_scope IS NULL
      RETURNING r.*, e.spec AS new_spec, e.input AS new_input
    ), specs AS (
      UPDATE ${schema}.specs s SET spec = r.new_spec::bytea, input = r.new_input::bytea FROM written r
      WHERE r.new_spec IS NOT NULL AND s.run_id = r.run_id
        AND s.run_id = ANY (ARRAY(SELECT run_id FROM written WHERE new_spec IS NOT NULL))
    )
    SELECT ${recordColumns("s", "none")}, false, (SELECT h.seq FROM ${schema}.threads h WHERE h.thread_id = r.thread_id)
    FROM written r CROSS JOIN LATERAL (
      SELECT coalesce(r.new_spec::bytea, t.spec) AS spec FROM ${schema}.specs t WHERE t.run_id = r.run_id LIMIT 1) s`;
}
