/** The schema and statements of paused runs and messages. */

const [scope, dueMs] = ["state ->> '$.pause.scope'", "state ->> '$.pause.dueMs'"];
/** SQLite uses a partial index only for a query that repeats its condition. The status spares other runs the parsing of their state. */
const hasDueTime = `status = 'interrupted' AND ${dueMs} IS NOT NULL`;

export const waitSchema: string = `
  CREATE INDEX agentmatic_runs_due ON agentmatic_runs (${scope}, ${dueMs}) WHERE ${hasDueTime};

  -- The counters of a thread that has received a message.
  CREATE TABLE agentmatic_mailboxes (
    thread INTEGER PRIMARY KEY,
    received INTEGER NOT NULL,
    consumed INTEGER NOT NULL,
    unconsumed_bytes INTEGER NOT NULL
  ) STRICT;

  -- number is a message's place among the received ones, and after its consumption among the consumed ones. data is then its reply.
  CREATE TABLE agentmatic_messages (
    id INTEGER PRIMARY KEY,
    thread INTEGER NOT NULL,
    key TEXT NOT NULL,
    is_consumed INTEGER NOT NULL,
    number INTEGER NOT NULL,
    data BLOB
  ) STRICT;
  CREATE UNIQUE INDEX agentmatic_messages_key ON agentmatic_messages (thread, key);
  CREATE INDEX agentmatic_messages_order ON agentmatic_messages (thread, is_consumed, number);`;

export const selectDueRuns: string = `
  SELECT run FROM agentmatic_runs r JOIN agentmatic_threads t ON t.id = r.thread
  WHERE ${hasDueTime} AND ${scope} = ? AND ${dueMs} <= ? AND coalesce(t.active, run) = run ORDER BY ${dueMs} LIMIT ?`;

export const selectNextDueTime: string = `
  SELECT ${dueMs} AS due_ms FROM agentmatic_runs WHERE ${hasDueTime} AND ${scope} = ? ORDER BY ${dueMs} LIMIT 1`;

export const activateRun: string = `
  UPDATE agentmatic_threads SET active = ? WHERE id = ?`;

/** Releases the claim of a paused run that stays its thread's active run. */
export const releaseClaim: string = `
  UPDATE agentmatic_threads SET nonce = '' WHERE id = ?`;

/** Creates the thread if necessary, and postpones its expiry. */
export const useThread: string = `
  INSERT INTO agentmatic_threads (thread, touched, epoch, nonce, tickets, seq) VALUES (?, ?, 0, '', 0, 0)
  ON CONFLICT (thread) DO UPDATE SET touched = max(touched, excluded.touched), deleted = 0`;

export const selectMailbox: string = `
  SELECT received, consumed, unconsumed_bytes FROM agentmatic_mailboxes WHERE thread = ?`;

export const replaceMailbox: string = `
  INSERT OR REPLACE INTO agentmatic_mailboxes (thread, received, consumed, unconsumed_bytes) VALUES (?, ?, ?, ?)`;

export const selectMessage: string = `
  SELECT id, is_consumed, coalesce(length(data), 0) AS bytes FROM agentmatic_messages WHERE thread = ? AND key = ?`;

export const selectReply: string = `
  SELECT data FROM agentmatic_messages WHERE thread = ? AND key = ? AND +is_consumed = 1`;

export const selectConsumedKeys: string = `
  SELECT key FROM agentmatic_messages WHERE thread = ? AND is_consumed = 1 ORDER BY number`;

export const selectUnconsumed: string = `
  SELECT key, data FROM agentmatic_messages WHERE thread = ? AND is_consumed = 0 ORDER BY number`;

export const insertMessage: string = `
  INSERT INTO agentmatic_messages (thread, key, is_consumed, number, data) VALUES (?, ?, 0, ?, ?)`;

export const consumeMessage: string = `
  UPDATE agentmatic_messages SET is_consumed = 1, number = ?, data = ? WHERE id = ?`;

export const replaceMessageData: string = `
  UPDATE agentmatic_messages SET data = ? WHERE id = ?`;

export const forgetOldKeys: string = `
  DELETE FROM agentmatic_messages WHERE thread = ? AND is_consumed = 1 AND number <= ?`;

/** Only erasure and key rotation list these, so no index is kept for it. */
export const selectThreadsWithMail: string = `
  SELECT t.thread FROM agentmatic_threads t CROSS JOIN agentmatic_mailboxes m ON m.thread = t.id
  WHERE t.thread > ? AND received > consumed ORDER BY t.thread LIMIT ?`;

export const deleteMailbox: string = `
  DELETE FROM agentmatic_mailboxes WHERE thread = ?`;

export const deleteMessages: string = `
  DELETE FROM agentmatic_messages WHERE thread = ?`;
