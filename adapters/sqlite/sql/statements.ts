/** The saver's SQL statements. The tables are defined in `migrations.ts`. */

import { isOutsideLines } from "./migrations.ts";

// Threads.

/** Joins `c`, the latest commit not yet reflected in thread row `t` (see `operations/thread-row.ts`). */
const joinLatestCommit = `
  LEFT JOIN agentmatic_checkpoints c ON c.id = (
    SELECT id FROM agentmatic_checkpoints WHERE thread = t.id AND seq > t.seq ORDER BY seq DESC LIMIT 1
  ) AND c.commit_id IS NOT NULL`;

export const selectThread: string = `
  SELECT t.id, t.epoch, nonce, coalesce(c.commit_id, t.commit_id) AS commit_id, coalesce(c.seq, t.seq) AS seq,
    coalesce(c.checkpoint_id, t.checkpoint_id) AS checkpoint_id, coalesce(c.run_id, t.run_id) AS run_id, active, tickets,
    max(touched, coalesce(c.at_ms, touched)) AS touched, deleted
  FROM agentmatic_threads t ${joinLatestCommit} WHERE t.thread = ?`;

const threadByName = "(SELECT id FROM agentmatic_threads WHERE thread = ?)";

export const insertThread: string = `
  INSERT INTO agentmatic_threads (epoch, nonce, tickets, active, touched, thread, seq) VALUES (?, ?, ?, ?, ?, ?, 0)`;

export const updateThreadForAdmission: string = `
  UPDATE agentmatic_threads SET epoch = ?, nonce = ?, tickets = ?, active = ?, touched = ?, deleted = 0 WHERE id = ?`;

export const raiseEpoch: string = `
  UPDATE agentmatic_threads SET epoch = ?, nonce = ? WHERE id = ?`;

/** Subgraph commits pass nulls, which leave the thread's current checkpoint unchanged. */
export const setHead: string = `
  UPDATE agentmatic_threads
  SET commit_id = ?, seq = ?, checkpoint_id = coalesce(?, checkpoint_id), run_id = coalesce(?, run_id),
    touched = max(touched, ?)
  WHERE id = ?`;

/** Updates the thread row to reflect its latest commit. */
export const syncThreadRow: string = `
  UPDATE agentmatic_threads SET (commit_id, seq, checkpoint_id, run_id, touched) = (last.commit_id, last.seq, last.checkpoint_id, last.run_id, max(touched, last.at_ms))
  FROM (SELECT c.commit_id, c.seq, c.checkpoint_id, c.run_id, c.at_ms, t.id FROM agentmatic_threads t ${joinLatestCommit} WHERE t.id = ?) AS last
  WHERE agentmatic_threads.id = last.id AND last.seq IS NOT NULL`;

/**
 * Returns no row if the commit may proceed, because building a row costs more than the check. Parameters: cached row
 * ID, thread ID, epoch, nonce, expected commit ID and seq, commit time (null without a root checkpoint), and the run to
 * finish or null.
 */
export const selectCommitMismatch: string = `
  SELECT 1 WHERE NOT EXISTS (
    SELECT 1 FROM agentmatic_threads t ${joinLatestCommit}
    WHERE t.id = ? AND +t.thread = ? AND t.epoch = ? AND nonce = ? AND nonce <> ''
      AND coalesce(c.commit_id, t.commit_id) IS ? AND coalesce(c.seq, t.seq) = ?
      AND (c.id IS NULL OR c.at_ms <= ?) AND active = coalesce(?, active))`;

/** The next active run is the one with the lowest ticket that has not ended. */
export const releaseThread: string = `
  UPDATE agentmatic_threads SET nonce = '', epoch = epoch + ?, active = (
    SELECT run FROM agentmatic_runs WHERE thread = agentmatic_threads.id AND live = 1 ORDER BY ticket LIMIT 1)
  WHERE id = ? AND active = ?`;

export const leaveTombstone: string = `
  UPDATE agentmatic_threads
  SET epoch = epoch + 1, nonce = '', commit_id = NULL, seq = 0, checkpoint_id = NULL, run_id = NULL,
    active = NULL, deleted = 1
  WHERE id = ?`;

export const touchThread: string = `
  UPDATE agentmatic_threads SET touched = max(touched, ?) WHERE thread = ?`;

/**
 * The conditions must match the partial index `agentmatic_threads_touched` exactly. The `+` stops SQLite from scanning
 * all threads in ID order.
 */
export const selectExpired: string = `
  SELECT thread FROM agentmatic_threads
  WHERE active IS NULL AND deleted = 0 AND touched < ? ORDER BY +thread LIMIT ?`;

export const selectThreads: string = `
  SELECT thread FROM agentmatic_threads WHERE thread > ? AND seq > 0 ORDER BY thread LIMIT ?`;

// Runs.

const selectRun = `
  SELECT r.id, r.thread, r.ticket, r.lease, r.state, s.spec, s.input, t.active IS r.run AS active, coalesce(c.seq, t.seq) AS seq
  FROM agentmatic_runs r JOIN agentmatic_specs s ON s.id = r.id JOIN agentmatic_threads t ON t.id = r.thread
  ${joinLatestCommit}`;

export const selectRunById: string = `${selectRun} WHERE r.run = ?`;

/** Returns a row if the thread has a second unfinished run. */
export const selectWaiting: string = `
  SELECT 1 FROM agentmatic_runs WHERE thread = ? AND live = 1 LIMIT 1 OFFSET 1`;

export interface RunFilters {
  readonly thread: boolean;
  readonly coordinator: boolean;
  readonly notCoordinator: boolean;
  readonly after: boolean;
  readonly before?: boolean;
  readonly skipQueuedBy?: boolean;
  /** The number of statuses to match, or undefined for any status. */
  readonly statuses: number | undefined;
  /** Whether all requested statuses are non-terminal. */
  readonly live: boolean;
  readonly skipsLines?: boolean;
  /** With `thread`, whether `interrupted` is the only terminal status requested. The thread's ID is then given twice. */
  readonly unended?: boolean;
}

/**
 * Takes parameters in filter order, then the limit. Run IDs are selected first, to avoid reading thousands of large
 * inputs. The literal `r.live = 1` enables the partial index, and `+` makes SQLite prefer the thread index when
 * filtering by thread.
 */
export function selectRuns(filters: RunFilters): string {
  const conditions = ["TRUE"];
  const ofThread = (condition: string) =>
    `SELECT id FROM agentmatic_runs WHERE thread = ${threadByName} AND ${condition}`;
  if (filters.unended)
    conditions.push(`r.id IN (${ofThread("live = 1")} UNION ALL ${ofThread("status = 'interrupted'")})`);
  else if (filters.thread) conditions.push(`r.thread = ${threadByName}`);
  if (filters.coordinator) conditions.push("r.coordinator = ?");
  if (filters.notCoordinator) conditions.push("r.coordinator IS NOT ?");
  if (filters.after) conditions.push("r.run > ?");
  if (filters.before) conditions.push("r.run < ?");
  if (filters.skipQueuedBy)
    conditions.push("(r.status = 'queued' AND r.coordinator IN (SELECT value FROM json_each(?))) IS NOT TRUE");
  if (filters.statuses !== undefined) {
    const list = Array(filters.statuses).fill("?").join(", ");
    conditions.push(`${filters.thread ? "+" : ""}r.status IN (${list})`);
  }
  if (filters.live) conditions.push(filters.skipsLines ? isOutsideLines : "r.live = 1");
  const chosen = `SELECT r.id FROM agentmatic_runs r WHERE ${conditions.join(" AND ")} ORDER BY r.run LIMIT ?`;
  return `${selectRun} WHERE r.id IN (${chosen}) ORDER BY r.run`;
}

export const selectOwnedRunIds: string = `
  SELECT run FROM agentmatic_runs
  WHERE ${isOutsideLines} AND status IN ('queued', 'running') AND coordinator = ? AND run > ? ORDER BY run LIMIT ?`;

export const insertRun: string = `
  INSERT INTO agentmatic_runs (run, thread, ticket, live, status, coordinator, revision, lease, cancel, state)
  VALUES (?, ?, ?, 1, ?, ?, ?, ?, ?, ?)`;

export const insertSpec: string = `
  INSERT INTO agentmatic_specs (spec, input, id) VALUES (?, ?, ?)`;

export const updateSpec: string = `
  UPDATE agentmatic_specs SET spec = ?, input = ? WHERE id = ?`;

export const selectState: string = `
  SELECT id, thread, state FROM agentmatic_runs WHERE run = ?`;

export const updateState: string = `
  UPDATE agentmatic_runs SET status = ?, coordinator = ?, revision = ?, cancel = ?, state = ?, live = ? WHERE id = ?`;

export const selectCancel: string = `
  SELECT id, cancel FROM agentmatic_runs WHERE run = ?`;

export const incrementLease: string = `
  UPDATE agentmatic_runs SET lease = lease + 1 WHERE id = ?`;

export const deleteSpecs: string = `
  DELETE FROM agentmatic_specs WHERE id IN (SELECT id FROM agentmatic_runs WHERE thread = ?)`;

export const deleteRuns: string = `
  DELETE FROM agentmatic_runs WHERE thread = ?`;

export const deleteSpec: string = `
  DELETE FROM agentmatic_specs WHERE id = ?`;

export const deleteRun: string = `
  DELETE FROM agentmatic_runs WHERE id = ?`;

// Checkpoints and task writes.

const intoCheckpoints = `
  INTO agentmatic_checkpoints
    (thread, seq, ns, checkpoint_id, parent_id, run_id, step, epoch, versions, body, changed, at_ms, commit_id)
  VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)`;

export const insertCheckpoint: string = `INSERT ${intoCheckpoints}`;

/** Overwrites an existing commit. Used only with `unsafeWithoutFence`. */
export const replaceCheckpoint: string = `INSERT OR REPLACE ${intoCheckpoints}`;

const selectCheckpoint = `
  SELECT seq, ns, checkpoint_id, parent_id, run_id, step, epoch, versions, body, changed, at_ms
  FROM agentmatic_checkpoints`;

export const selectCheckpointById: string = `
  ${selectCheckpoint} WHERE thread = ? AND ns = ? AND checkpoint_id = ? ORDER BY seq DESC LIMIT 1`;

export const selectAnyInNamespace: string = `
  SELECT 1 FROM agentmatic_checkpoints WHERE thread = ? AND ns = ? LIMIT 1`;

export const selectNewest: string = `
  ${selectCheckpoint} WHERE thread = ? AND ns = ? ORDER BY seq DESC LIMIT 1`;

export const selectBefore: string = `
  ${selectCheckpoint} WHERE thread = ? AND ns = ? AND seq < ? ORDER BY seq DESC LIMIT ?`;

export const selectOfRunBefore: string = `
  ${selectCheckpoint} WHERE thread = ? AND ns = ? AND seq < ? AND run_id = ? ORDER BY seq DESC LIMIT ?`;

export const selectNamespaces: string = `
  SELECT DISTINCT ns FROM agentmatic_checkpoints WHERE thread = ? AND seq > ? AND ns >= ? AND ns IS NOT ? ORDER BY ns LIMIT ?`;

export const selectChanged: string = `
  SELECT changed FROM agentmatic_checkpoints WHERE thread = ? AND seq = ?`;

export const selectRetainedValues: string = `
  SELECT changed FROM agentmatic_remains WHERE thread = ? AND seq = ?`;

export const deleteCheckpoints: string = `
  DELETE FROM agentmatic_checkpoints WHERE thread = ?`;

export const insertTaskWrite: string = `
  INSERT OR REPLACE INTO agentmatic_writes (thread, ns, checkpoint_id, task_id, kind, path, data)
  VALUES (?, ?, ?, ?, ?, ?, ?)`;

/** SQLite sorts text by its UTF-8 bytes, which gives the code-point order that `Saver` requires. */
export const selectTaskWrites: string = `
  SELECT task_id, path, kind, data FROM agentmatic_writes
  WHERE thread = ? AND ns = ? AND checkpoint_id = ? ORDER BY path, task_id, kind`;

export const deleteTaskWrites: string = `
  DELETE FROM agentmatic_writes WHERE thread = ?`;

// History export and pruning.

/** Selects the metadata for planning a prune, without the large blob columns. */
export const selectHistory: string = `
  SELECT seq, ns, checkpoint_id, run_id, versions, at_ms, 0 AS hollow
  FROM agentmatic_checkpoints c WHERE thread = ?
  UNION ALL
  SELECT seq, ns, checkpoint_id, run_id, '{}', at_ms, 1
  FROM agentmatic_remains WHERE thread = ? ORDER BY seq`;

const commitsWhere = (condition: string, rest: string): string => `
  SELECT seq, ns, checkpoint_id, parent_id, run_id, step, epoch, versions, body, changed, at_ms, 0 AS hollow
  FROM agentmatic_checkpoints c WHERE ${condition}
  UNION ALL
  SELECT seq, ns, checkpoint_id, parent_id, run_id, step, epoch, '{}', x'', changed, at_ms, 1
  FROM agentmatic_remains WHERE ${condition} ${rest}`;

export const selectCommits: string = commitsWhere("thread = ? AND seq > ?", "ORDER BY seq LIMIT ?");

export const selectCommit: string = commitsWhere("thread = ? AND seq = ?", "");

/** Copies a commit into `agentmatic_remains` with a reduced value blob. */
export const replaceRetainedValues: string = `
  INSERT OR REPLACE INTO agentmatic_remains
    (thread, seq, ns, checkpoint_id, parent_id, run_id, step, epoch, at_ms, changed)
  SELECT thread, seq, ns, checkpoint_id, parent_id, run_id, step, epoch, at_ms, ?
  FROM agentmatic_checkpoints c WHERE thread = ? AND seq = ?
  UNION ALL
  SELECT thread, seq, ns, checkpoint_id, parent_id, run_id, step, epoch, at_ms, ?
  FROM agentmatic_remains WHERE thread = ? AND seq = ?`;

export const deleteCheckpoint: string = `
  DELETE FROM agentmatic_checkpoints WHERE thread = ? AND seq = ?`;

export const deleteRetainedValues: string = `
  DELETE FROM agentmatic_remains WHERE thread = ? AND seq = ?`;

export const deleteAllRetainedValues: string = `
  DELETE FROM agentmatic_remains WHERE thread = ?`;

export const deleteWritesOf: string = `
  DELETE FROM agentmatic_writes WHERE thread = ? AND ns = ? AND checkpoint_id = ?`;

// Members.

export const selectBeat: string = `
  SELECT beat FROM agentmatic_members WHERE member = ?`;

export const insertMember: string = `
  INSERT INTO agentmatic_members (turn, member, beat)
  VALUES ((SELECT coalesce(max(turn), 0) + 1 FROM agentmatic_members), ?, ?)`;

/** The parameter is the number of members to keep. */
export const deleteOldMembers: string = `
  DELETE FROM agentmatic_members
  WHERE turn <= (SELECT turn FROM agentmatic_members ORDER BY turn DESC LIMIT 1 OFFSET ?)`;

export const selectMembers: string = `
  SELECT member, beat FROM agentmatic_members ORDER BY turn`;

export const deleteMember: string = `
  DELETE FROM agentmatic_members WHERE member = ?`;

// Documents.

export const selectDocument: string = `SELECT key, version, value FROM agentmatic_documents WHERE key = ?`;

export const selectDocuments: string = `
  SELECT key, version, value FROM agentmatic_documents WHERE key >= ? AND key > ? AND key < ? ORDER BY key LIMIT ?`;
export const selectDocumentVersions: string = `
  SELECT key, version FROM agentmatic_documents WHERE key >= ? AND key > ? AND key < ? ORDER BY key LIMIT ?`;

export const replaceDocument: string = `INSERT OR REPLACE INTO agentmatic_documents (key, version, value) VALUES (?, ?, ?)`;

export const deleteDocument: string = `DELETE FROM agentmatic_documents WHERE key = ?`;
