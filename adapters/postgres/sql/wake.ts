/** SQL that ends the pause of a run (P37). It makes the same changes as `pause-transitions.ts`. */
import { selectInlineMail } from "./messages.ts";
import { bytesPerTimeout, maxInlineInputBytes, maxInlineMailBytes } from "./result-size.ts";
import { recordColumns } from "./run-record-columns.ts";

/**
 * Wakes up to $3 runs of scope $1 that are due at $2, for coordinator $4. It claims those that are claimable as one of $7, with owner $5
 * and nonce $6, as far as their inputs and mail fit the statement timeout (P19). Returns a row for each run, or one row with only the
 * next due time.
 */
export function wake(schema: string): string {
  const ifClaimed = (value: string, otherwise: string) => `CASE WHEN d.claims THEN ${value} ELSE ${otherwise} END`;
  return `WITH locked AS MATERIALIZED (${lockDueRuns(schema)}), earliest AS (
      SELECT DISTINCT ON (thread_id) *, is_claimable AND input_bytes <= ${maxInlineInputBytes} AS may_claim
      FROM locked ORDER BY thread_id, due_ms
    ), chosen AS MATERIALIZED (
      SELECT *, may_claim AND sum(input_bytes + least(message_count, 1) * ${maxInlineMailBytes}) FILTER (WHERE may_claim)
        OVER (ORDER BY due_ms ROWS UNBOUNDED PRECEDING) <= ${bytesPerTimeout} AS claims
      FROM earliest
    ), taken AS (
      UPDATE ${schema}.threads h SET active_run = d.run_id, epoch = h.epoch + d.claims::int, holder_nonce = ${ifClaimed("$6", "''")}
      FROM chosen d WHERE h.thread_id = d.thread_id AND ${lowRowEstimate}
      RETURNING h.*, d.run_id AS my_run, d.claims, d.due_ms
    ), woken AS (
      UPDATE ${schema}.runs r SET status = ${ifClaimed("'running'", "'queued'")}, revision = r.revision + 1 + d.claims::int,
        attempt = r.attempt + 1, poison = 0, coordinator = $4, outcome = NULL, woken_attempt = r.attempt + 1, woken_at_ms = $2::bigint,
        pause_scope = NULL, due_ms = NULL, topics = NULL, claimable_as = NULL,
        owner = ${ifClaimed("$5", "r.owner")}, lease = r.lease + d.claims::int, claimed_seq = ${ifClaimed("d.seq", "r.claimed_seq")}
      FROM taken d WHERE r.run_id = d.my_run AND ${lowRowEstimate}
      RETURNING r.*, d.claims, d.due_ms AS was_due_ms, d.epoch, d.commit_id, d.seq, d.checkpoint_id, d.run_id AS head_run,
        ${ifClaimed("d.message_count", "0")} AS message_count
    )
    SELECT ${recordColumns("s", "small")}, true, r.seq, r.epoch, r.commit_id, r.checkpoint_id, r.head_run,
      ${selectInlineMail(schema, "r")}, later.due_ms
    FROM (SELECT (
      SELECT t.due_ms FROM ${schema}.runs t WHERE t.pause_scope = $1 AND t.due_ms IS NOT NULL
        AND t.run_id <> ALL (ARRAY(SELECT run_id FROM chosen)) ORDER BY t.due_ms LIMIT 1)) later (due_ms)
    LEFT JOIN woken r ON true
    LEFT JOIN LATERAL (
      SELECT t.spec, CASE WHEN r.claims THEN t.input ELSE '' END AS input FROM ${schema}.specs t WHERE t.run_id = r.run_id LIMIT 1) s ON true
    ORDER BY r.was_due_ms`;
}

/** The fields that follow the run record in the result of `wake`. */
export const wakeFields = [
  "epoch",
  "commitId",
  "checkpointId",
  "headRunId",
  "messageCount",
  "messages",
  "nextDueMs",
] as const;

/** An always-true condition that lowers the row estimate, so that the planner uses index lookups even on a new table. */
export const lowRowEstimate = "d.seq * 0 = 0";

/**
 * Locks each due run after its thread's head (P17), and checks it again, since the snapshot may be older than the lock. Locked rows are
 * skipped, so that processes share a backlog and none waits for a slow statement.
 *
 * The scan has no limit of its own, because skipped runs must not hide later ones. A null limit that the planner cannot see makes it read
 * the index `runs_due` in order, instead of sorting the whole backlog.
 */
function lockDueRuns(schema: string): string {
  return `SELECT r.*, h.*, (SELECT length(s.input) FROM ${schema}.specs s WHERE s.run_id = r.run_id) AS input_bytes FROM (
        SELECT t.run_id, t.thread_id FROM ${schema}.runs t WHERE t.pause_scope = $1 AND t.due_ms <= $2::bigint
        ORDER BY t.due_ms LIMIT (SELECT NULL::bigint)
      ) d CROSS JOIN LATERAL (
        SELECT t.thread_id, t.seq, t.message_count FROM ${schema}.threads t
        WHERE t.thread_id = d.thread_id AND coalesce(t.active_run, d.run_id) = d.run_id FOR UPDATE SKIP LOCKED
      ) h CROSS JOIN LATERAL (
        SELECT t.run_id, t.due_ms, (t.claimable_as = ANY ($7::text[]) AND NOT t.cancel_requested) IS TRUE AS is_claimable
        FROM ${schema}.runs t WHERE t.run_id = d.run_id AND t.thread_id || '' = h.thread_id
          AND (t.pause_scope = $1 AND t.due_ms <= $2::bigint) IS TRUE FOR UPDATE SKIP LOCKED
      ) r LIMIT $3::bigint`;
}
