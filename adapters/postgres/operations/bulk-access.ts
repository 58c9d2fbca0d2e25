/** Reads and writes whole tables, for the copy of a store. */
import { packChanged } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import { runSpecToJson } from "../../../src/storage/checkpoint/codec/run-spec-json.ts";
import { versionsJson } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import { type BulkAccess, pageSize, type StoreRows } from "../../../src/storage/store-copy/bulk-access-interface.ts";
import { encodeSources, storedPauseValues } from "../batching/statement-parameters.ts";
import type { Parameter } from "../connection/retrying-client.ts";
import { byteLiteral, textArray } from "../sql/array-literals.ts";
import { toDocument } from "../sql/documents.ts";
import { bytes, encodeJson } from "../sql/rows.ts";
import { hourMs } from "../sql/shared-fragments.ts";
import { toTimestamp } from "../sql/validate-values.ts";
import type { StoreContext } from "../store-context.ts";

/** Counting a large table can take minutes. */
const limitMs = 10 * 60 * 1000;
/** An idle app or worker queries its store at least this often. */
const idleQueryIntervalMs = 10_000;
const watchIntervalMs = 100;
/** A page of large rows would exceed the longest string that JavaScript allows. */
const maxInsertChars = 8 * 1024 * 1024;

export function createBulkAccess(store: StoreContext): BulkAccess {
  const { schema } = store;
  const run = (statement: string, ...parameters: Parameter[]) => store.client.run(statement, parameters, { limitMs });
  const scalar = async (query: string) => String((await run(query)).flat()[0]);
  // The server takes the columns and their types from the table. A retry after a lost response conflicts, and changes nothing.
  const insert = async <Row>(table: string, rows: readonly Row[], toColumns: (row: Row) => object) => {
    const statement = `INSERT INTO ${schema}.${table} SELECT * FROM json_populate_recordset(NULL::${schema}.${table}, $1::text::json) ON CONFLICT DO NOTHING`;
    let json = "";
    for (const [index, row] of rows.entries()) {
      json += `${json && ","}${JSON.stringify(toColumns(row))}`;
      if (json.length < maxInsertChars && index < rows.length - 1) continue;
      await run(statement, `[${json}]`);
      json = "";
    }
  };
  // Every write gives a row the ID of its transaction.
  const versionsOf = (table: string) =>
    `(SELECT concat(count(*), ' ', sum(xmin::text::bigint)) FROM ${schema}.${table})`;
  return {
    isInUse: () => isQueriedElsewhere(store),
    raiseTimeout: () => store.raiseTimeout(limitMs),
    revision: () => scalar(`SELECT concat_ws(' ', ${["threads", "runs", "documents", "members"].map(versionsOf)})`),
    count: async (table) =>
      table === "messages" && store.hasReleasedColumns
        ? 0
        : Number(await scalar(`SELECT count(*) FROM ${schema}.${table}`)),
    list: {
      async threads(after) {
        const query = `SELECT row_to_json(t)::text FROM (SELECT thread_id AS "threadId", epoch, commit_id AS "commitId", seq,
          checkpoint_id AS "checkpointId", run_id AS "runId", active_run AS "activeRun", waiting, tickets, touched_at_ms AS "touchedMs",
          touched_hour IS NULL AS "isDeleted" FROM ${schema}.threads WHERE thread_id > $1 ORDER BY thread_id LIMIT ${pageSize}) t`;
        return (await run(query, after?.threadId ?? "")).map(([row]) => JSON.parse(String(row)));
      },
      async writes(after) {
        const { threadId = "", ns = "", checkpointId = "", taskId = "", kind = "" } = after ?? {};
        const key = "thread_id, ns, checkpoint_id, task_id, kind";
        const query = `SELECT ${key}, path, data FROM ${schema}.writes WHERE (${key}) > ($1, $2, $3, $4, $5) ORDER BY ${key} LIMIT ${pageSize}`;
        return (await run(query, threadId, ns, checkpointId, taskId, kind)).map(
          ([threadId, ns, checkpointId, taskId, kind, path, data]) =>
            ({ threadId, ns, checkpointId, taskId, kind, path, data: bytes(data) }) as StoreRows["writes"],
        );
      },
      async messages(after) {
        const key = "thread_id, number, key";
        const query = `SELECT ${key}, consumed_seq IS NOT NULL, coalesce(data, reply) FROM ${schema}.messages
          WHERE thread_id >= $1 AND (${key}) > ($1, $2::bigint, $3) ORDER BY ${key} LIMIT ${pageSize}`;
        const rows = await run(query, after?.threadId ?? "", after?.number ?? 0, after?.key ?? "");
        return rows.map(([threadId, number, key, isConsumed, data]) => ({
          threadId: String(threadId),
          key: String(key),
          number: Number(number),
          isConsumed: isConsumed === true,
          data: data === null ? null : bytes(data),
        }));
      },
      async documents(after) {
        // An earlier release's store may lack the column.
        const embedding = store.hasSearchColumns ? "to_json(embedding)" : "nullif(to_jsonb(d) -> 'embedding', 'null')";
        const query = `SELECT key, document_version, value, ${embedding}::text FROM ${schema}.documents d WHERE key > $1 ORDER BY key LIMIT ${pageSize}`;
        return (await run(query, after?.key ?? "")).map((row) => ({ ...toDocument(row), ...toVectors(row.at(-1)) }));
      },
    },
    insert: {
      threads: (rows) => insert("threads", rows, toThreadRow),
      async runs(rows) {
        await insert("specs", rows, toSpecRow);
        await insert("runs", rows, toRunRow);
      },
      checkpoints: (rows) => insert("checkpoints", rows, toCheckpointRow),
      writes: (rows) => insert("writes", rows, toWriteRow),
      async messages(rows) {
        await insert("messages", rows, toMessageRow);
        await run(
          `UPDATE ${schema}.threads h SET message_count = (SELECT max(g.number) FROM ${schema}.messages g WHERE g.thread_id = h.thread_id)
          WHERE h.thread_id = ANY ($1::text[])`,
          textArray(rows.map(({ threadId }) => threadId)),
        );
      },
    },
    async clear(keptKey) {
      await run(
        `TRUNCATE ${["threads", "runs", "specs", "checkpoints", "writes", "messages"].map((table) => `${schema}.${table}`)}`,
      );
      await run(`DELETE FROM ${schema}.documents WHERE key <> $1`, keptKey);
    },
  };
}

/**
 * Watches the database's other sessions for a new statement that names the schema. An open connection alone proves nothing, since it
 * may belong to a pooler or to another store. The server hides the statements of other roles, which only `revision` then reveals.
 */
async function isQueriedElsewhere({ client, schema }: StoreContext): Promise<boolean> {
  const query = `SELECT count(*), max(query_start::text) FILTER (WHERE position($1 in query) > 0) FROM pg_stat_activity
    WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()`;
  const untilMs = client.clock.monotonicMs() + idleQueryIntervalMs;
  const read = async () => (await client.run(query, [`${schema}.`]))[0] as readonly [string, string | null];
  const [sessions, before] = await read();
  while (Number(sessions) > 0 && client.clock.monotonicMs() < untilMs) {
    await client.pause(watchIntervalMs);
    if (((await read())[1] ?? "") > (before ?? "")) return true;
  }
  return false;
}

/** The column holds one vector, or a list of several. */
function toVectors(column: unknown): Pick<StoreRows["documents"], "embedding" | "extraEmbeddings"> {
  if (column === null) return {};
  const parsed = JSON.parse(String(column));
  const [embedding, ...extraEmbeddings] = Array.isArray(parsed[0]) ? parsed : [parsed];
  return { embedding, extraEmbeddings };
}

function toThreadRow(row: StoreRows["threads"]): object {
  const { epoch, seq, waiting, tickets } = row;
  const touchedMs = toTimestamp(row.touchedMs);
  const head = { commit_id: row.commitId, seq, checkpoint_id: row.checkpointId, run_id: row.runId };
  const use = { touched_at_ms: touchedMs, touched_hour: row.isDeleted ? null : Math.floor(touchedMs / hourMs) };
  return {
    thread_id: row.threadId,
    epoch,
    holder_nonce: "",
    ...head,
    active_run: row.activeRun,
    waiting,
    tickets,
    message_count: 0,
    // Any of the queued runs may be older than the active one.
    requeued_ticket: waiting > 0 ? 0 : null,
    ...use,
  };
}

function toSpecRow({ spec }: StoreRows["runs"]): object {
  const content = { spec: jsonLiteral(runSpecToJson(spec)), input: byteLiteral(spec.input) };
  return { run_id: spec.runId, from_checkpoint_id: spec.fromCheckpointId, ...content };
}

function toRunRow({ spec, state, ticket }: StoreRows["runs"]): object {
  const { status, revision, attempt, poison, owner, coordinator, lease, base, outcome } = state;
  const keys = { run_id: spec.runId, thread_id: spec.threadId, ticket, is_first: false };
  const claim = {
    attempt,
    poison,
    owner,
    coordinator,
    lease,
    claimed_seq: state.claimSeq,
    base_set: base !== undefined,
    base,
  };
  const end = { cancel_requested: state.cancelRequested, outcome: outcome && jsonLiteral(outcome) };
  const [pause_scope, due_ms, topics, claimable_as] = storedPauseValues(state.pause);
  const woken = state.woken && { woken_attempt: state.woken.attempt, woken_at_ms: toTimestamp(state.woken.atMs) };
  const waits = { pause_scope, due_ms, topics, claimable_as, ...woken };
  return { ...keys, status, revision, ...claim, ...end, ...waits, history: jsonLiteral(state.history) };
}

function toCheckpointRow({ threadId, seq, epoch, hollow, checkpoint }: StoreRows["checkpoints"]): object {
  const { ns, step, atMs, values, changes, body } = checkpoint;
  const ids = { checkpoint_id: checkpoint.checkpointId, parent_id: checkpoint.parentId, run_id: checkpoint.runId };
  const references = { versions: jsonLiteral(versionsJson(checkpoint)), sources: encodeSources(checkpoint, seq) };
  const content = { written: byteLiteral(packChanged(values, changes)), body: byteLiteral(body) };
  return {
    thread_id: threadId,
    seq,
    epoch,
    ns,
    ...ids,
    step,
    ...references,
    ...content,
    hollow,
    at_ms: atMs ? toTimestamp(atMs) : null,
  };
}

function toWriteRow({ threadId, ns, checkpointId, taskId, kind, path, data }: StoreRows["writes"]): object {
  return { thread_id: threadId, ns, checkpoint_id: checkpointId, task_id: taskId, kind, path, data: byteLiteral(data) };
}

function toMessageRow({ threadId, key, number, isConsumed, data }: StoreRows["messages"]): object {
  const content = data && byteLiteral(data);
  return {
    thread_id: threadId,
    key,
    number,
    ...(isConsumed ? { consumed_seq: 0, reply: content } : { data: content }),
  };
}

function jsonLiteral(value: unknown): string {
  return byteLiteral(encodeJson(value));
}
