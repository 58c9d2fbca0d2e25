/**
 * SQL for the messages of a thread (P38, P39). The head counts them, so a statement that has locked it can tell whether its snapshot
 * lacks one. A consumed message keeps its row, without its data.
 */
import { Buffer } from "node:buffer";
import { type Mail, noMail, type Taken } from "../../../src/run/store/thread-claim-types.ts";
import {
  maxUnconsumedBytes,
  maxUnconsumedMessages,
  minRememberedKeys,
} from "../../../src/run/store/wait-store-interface.ts";
import { batchTableSql, type Columns } from "./batch-as-array-parameters.ts";
import { maxInlineMailBytes } from "./result-size.ts";
import { bytes, type NamedRow } from "./rows.ts";
import { hourMs, setLastUsed, unfinishedStatuses } from "./shared-fragments.ts";

/** Finding the oldest keys reads all of a thread's messages, so it is done once for this many. */
const messagesPerCleanup = 100;

export interface MessageStatements {
  readonly sendMessages: string;
  /** Returns the unconsumed messages in any order, or one row with only the count, or no row for an unknown thread. */
  readonly readMail: string;
  readonly listConsumedKeys: string;
  readonly readReply: string;
  readonly replaceMessage: string;
  readonly eraseMessage: string;
  /** Takes an array of threads and one of keys. */
  readonly eraseMessages: string;
  readonly listThreadsWithMail: string;
}

export function messageStatements(schema: string): MessageStatements {
  const byKey = "g.thread_id = $1 AND g.key = $2";
  return {
    sendMessages: sendMessages(schema),
    readMail: `SELECT h.message_count, g.number, g.key, g.data FROM ${schema}.threads h
      LEFT JOIN ${unconsumedOf(schema, "$1")} ON true WHERE h.thread_id = $1`,
    listConsumedKeys: `SELECT g.key FROM ${schema}.messages g WHERE g.thread_id = $1 AND g.consumed_seq IS NOT NULL
      ORDER BY g.consumed_seq, g.number`,
    readReply: `SELECT g.reply FROM ${schema}.messages g WHERE ${byKey} AND g.reply IS NOT NULL`,
    replaceMessage: `UPDATE ${schema}.messages g SET data = $3::bytea WHERE ${byKey} AND g.consumed_seq IS NULL`,
    eraseMessage: `UPDATE ${schema}.messages g SET data = NULL, reply = NULL,
        consumed_seq = coalesce(g.consumed_seq, (SELECT h.seq FROM ${schema}.threads h WHERE h.thread_id = $1))
      WHERE ${byKey}`,
    eraseMessages: `UPDATE ${schema}.messages g SET data = NULL, reply = NULL,
        consumed_seq = coalesce(g.consumed_seq, (SELECT h.seq FROM ${schema}.threads h WHERE h.thread_id = g.thread_id))
      WHERE g.ctid = ANY (ARRAY(SELECT m.ctid FROM unnest($1::text[], $2::text[]) e (thread_id, key) CROSS JOIN LATERAL (
        SELECT t.ctid FROM ${schema}.messages t WHERE t.thread_id = e.thread_id AND t.key = e.key LIMIT 1) m))`,
    listThreadsWithMail: `SELECT DISTINCT g.thread_id FROM ${schema}.messages g WHERE g.thread_id > $1 AND g.data IS NOT NULL
      ORDER BY g.thread_id LIMIT $2::bigint`,
  };
}

export const mailFields = ["seen", "number", "key", "data"] as const;

/**
 * A subquery `g` that reads the index `messages_unconsumed`. A lookup by key tests `consumed_seq` instead of `data`, so that the planner
 * cannot choose that index.
 */
function unconsumedOf(schema: string, threadId: string): string {
  return `(SELECT * FROM ${schema}.messages WHERE thread_id = ${threadId} AND data IS NOT NULL) g`;
}

export const messageColumns: Columns = [
  ["thread_id", "text"],
  ["my_run", "text"],
  ["key", "text"],
  ["topic", "text"],
  ["data", "bytea"],
  ["at_ms", "bigint"],
  ["ignores_limits", "bigint"],
];

/**
 * Returns a row for each entry. Its verdict is `stored`, `duplicate`, `full`, `ended` (the named run takes no messages), or `again` if
 * the thread or its run has appeared or ended since the snapshot.
 *
 * The upsert creates the missing heads and locks the others, all in ID order (P18). A run that has ended is not locked, because a large
 * deletion may hold it for minutes.
 */
function sendMessages(schema: string): string {
  const acceptsMessages = `(t.status || '' IN ${unfinishedStatuses} OR t.pause_scope IS NOT NULL)`;
  const hasRoom = (count: string, size: string) =>
    `(e.ignores_limits = 1 OR (${count} < ${maxUnconsumedMessages} AND ${size} + length(e.data) <= ${maxUnconsumedBytes}))`;
  return `WITH entry AS MATERIALIZED (${batchTableSql(messageColumns)}), created AS (
      INSERT INTO ${schema}.threads AS h (thread_id, epoch, holder_nonce, seq, waiting, tickets, touched_at_ms, touched_hour, message_count)
      SELECT e.thread_id, 0, '', 0, 0, 0, e.at_ms, e.at_ms / ${hourMs}, 1 FROM entry e
      WHERE (e.my_run IS NULL AND ${hasRoom("0", "0")}) OR (SELECT true FROM ${schema}.threads t WHERE t.thread_id = e.thread_id)
      ORDER BY e.thread_id COLLATE "C"
      ON CONFLICT (thread_id) DO UPDATE SET seq = h.seq WHERE false
      RETURNING h.thread_id
    ), verdicts AS MATERIALIZED (
      SELECT e.*, coalesce(h.message_count, 0) + 1 AS number, h.thread_id IS NOT NULL AS has_head, r.run_id,
        r.topics::jsonb ? e.topic AS is_awaited, r.due_ms,
        CASE WHEN named.is_open THEN r.status ELSE named.status END AS status, CASE
        WHEN e.my_run IS NOT NULL AND named.is_open IS NOT TRUE
          THEN CASE WHEN named.status IS NOT NULL AND known.is_consumed THEN 'duplicate' ELSE 'ended' END
        WHEN coalesce(e.my_run, h.active_run) IS NOT NULL AND r.run_id IS NULL THEN 'again'
        WHEN known.is_consumed IS NOT NULL THEN 'duplicate'
        WHEN NOT (SELECT ${hasRoom("count(*)", "coalesce(sum(length(g.data)), 0)")} FROM ${unconsumedOf(schema, "e.thread_id")})
          THEN 'full'
        WHEN h.thread_id IS NULL AND e.thread_id <> ALL (ARRAY(SELECT thread_id FROM created)) THEN 'again'
        ELSE 'stored' END AS verdict
      FROM entry e LEFT JOIN LATERAL (
        SELECT t.thread_id, t.active_run, t.message_count FROM ${schema}.threads t
        WHERE t.thread_id = e.thread_id AND e.thread_id <> ALL (ARRAY(SELECT thread_id FROM created)) FOR UPDATE
      ) h ON true LEFT JOIN LATERAL (
        SELECT t.status, ${acceptsMessages} AS is_open FROM ${schema}.runs t
        WHERE t.run_id = e.my_run AND t.thread_id || '' = e.thread_id LIMIT 1
      ) named ON true LEFT JOIN LATERAL (
        SELECT t.run_id, t.status, t.topics, t.due_ms FROM ${schema}.runs t
        WHERE t.run_id = coalesce(e.my_run, h.active_run) AND t.thread_id || '' = h.thread_id AND ${acceptsMessages} FOR UPDATE
      ) r ON true LEFT JOIN LATERAL (
        SELECT g.consumed_seq IS NOT NULL AS is_consumed FROM ${schema}.messages g
        WHERE g.thread_id = e.thread_id AND g.key = e.key LIMIT 1
      ) known ON true
    ), inserted AS (
      INSERT INTO ${schema}.messages (thread_id, key, number, data)
      SELECT thread_id, key, number, data FROM verdicts WHERE verdict = 'stored'
      ON CONFLICT (thread_id, key) DO NOTHING RETURNING thread_id
    ), stored AS MATERIALIZED (
      SELECT * FROM verdicts WHERE verdict = 'stored' AND thread_id = ANY (ARRAY(SELECT thread_id FROM inserted))
    ), counted AS (
      UPDATE ${schema}.threads h SET message_count = j.number, ${setLastUsed("j.at_ms")}
      FROM stored j WHERE j.has_head AND h.thread_id = j.thread_id
    ), due AS (
      UPDATE ${schema}.runs r SET due_ms = 0, revision = r.revision + 1
      FROM stored j WHERE j.is_awaited AND j.due_ms IS DISTINCT FROM 0 AND r.run_id = j.run_id
    )
    SELECT n, CASE WHEN verdict = 'stored' AND n NOT IN (SELECT n FROM stored) THEN 'duplicate' ELSE verdict END, status, is_awaited
    FROM verdicts`;
}

export const sentFields = ["ordinal", "verdict", "status", "isAwaited"] as const;

/** Consumes the messages of the commits that `moved` accepted, from three array parameters starting at `$at`. */
export function consumeMessagesCtes(schema: string, at: number): string {
  return `consumed AS (
      UPDATE ${schema}.messages g SET data = NULL, reply = c.reply, consumed_seq = c.my_seq FROM (
        SELECT m.thread_id, m.my_seq, u.key, u.reply
        FROM unnest($${at}::int[], $${at + 1}::text[], $${at + 2}::bytea[]) AS u (n, key, reply) JOIN moved m ON m.n = u.n OFFSET 0
      ) c WHERE g.thread_id = c.thread_id AND g.key = c.key AND g.consumed_seq IS NULL
      RETURNING g.thread_id, g.number
    ), forgotten AS (
      DELETE FROM ${schema}.messages WHERE ctid = ANY (ARRAY(
        SELECT old.ctid FROM consumed c CROSS JOIN LATERAL (
          SELECT g.ctid FROM ${schema}.messages g WHERE g.thread_id = c.thread_id AND g.consumed_seq IS NOT NULL
          ORDER BY g.consumed_seq DESC, g.number DESC OFFSET ${minRememberedKeys}) old
        WHERE c.number % ${messagesPerCleanup} = 0))
    )`;
}

/**
 * Selects the `messageCount` and `messages` of a claim, whose locked head is `head`. The messages are null if they are large, or if the snapshot is
 * older than that head. It could then lack a message, or have one that the previous holder has just consumed.
 */
export function selectInlineMail(schema: string, head: string): string {
  const unconsumed = unconsumedOf(schema, "q.thread_id");
  return `${head}.message_count, CASE WHEN ${head}.message_count > 0 THEN (
      SELECT (SELECT coalesce(json_agg(ARRAY[g.key, encode(g.data, 'base64')] ORDER BY g.number), '[]')::text FROM ${unconsumed})
      FROM ${schema}.threads q
      WHERE q.thread_id = ${head}.thread_id AND q.seq = ${head}.seq AND q.message_count = ${head}.message_count
        AND (SELECT coalesce(sum(length(g.key) + length(g.data)), 0) FROM ${unconsumed}) <= ${maxInlineMailBytes}) END`;
}

/** A row without `messages` gives mail only if the thread has never had any. */
export function toInlineMail(row: Partial<NamedRow<"messageCount" | "messages">>): Pick<Taken, "mail"> {
  const seen = Number(row.messageCount);
  if (seen === 0) return { mail: noMail };
  if (typeof row.messages !== "string") return {};
  const pairs: [key: string, base64: string][] = JSON.parse(row.messages);
  const messages: Mail["messages"] = pairs.map(([key, data]) => ({ key, data: bytes(Buffer.from(data, "base64")) }));
  return { mail: { seen, messages } };
}
