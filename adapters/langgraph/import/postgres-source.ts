/** Reads the tables of `@langchain/langgraph-checkpoint-postgres`. */
import type { PendingQuery, Row, Sql, TransactionSql } from "postgres";
import { AgentmaticError } from "../../../src/errors.ts";
import type { SerializedValue } from "../../../src/storage/checkpoint/langgraph/multi-value-envelope.ts";
import { openExternalPostgres } from "../../open-store/open-external-postgres.ts";
import { type CheckpointKey, keyPages, keysPerPage, rowsPerPage } from "./checkpoint-key-pages.ts";
import type { Source, SourceCheckpoint, SourceWrite } from "./source-database-interface.ts";
import { missingTablesError, sourceChangedError, toSerializedValue } from "./source-errors.ts";

interface CheckpointRow {
  readonly checkpoint_ns: string;
  readonly checkpoint_id: string;
  readonly parent_checkpoint_id: string | null;
  readonly checkpoint: {
    readonly v?: number;
    readonly ts?: string;
    readonly channel_versions?: SourceCheckpoint["versions"];
    readonly versions_seen?: SourceCheckpoint["seen"];
  };
  readonly metadata: string;
}

interface WriteRow {
  readonly checkpoint_ns: string;
  readonly checkpoint_id: string;
  readonly task_id: string;
  readonly task_path: string;
  readonly idx: number;
  readonly channel: string;
  readonly type: string | null;
  readonly blob: Uint8Array;
}

const encoder = new TextEncoder();

export class PostgresSource implements Source {
  readonly #sql: Sql;
  readonly #schema: string;
  /** Whether the `task_path` column exists. Older versions of the checkpointer lack it. */
  readonly #hasPaths: boolean;

  private constructor(sql: Sql, schema: string, hasPaths: boolean) {
    this.#sql = sql;
    this.#schema = schema;
    this.#hasPaths = hasPaths;
  }

  static async open(url: string, schema: string): Promise<PostgresSource> {
    const client = await openExternalPostgres(url, "from", { max: 1, prepare: false, onnotice: () => {} });
    try {
      const columns = await readOnly(
        client,
        (sql) => sql<{ table_name: string; column_name: string }[]>`
        SELECT table_name, column_name FROM information_schema.columns
        WHERE table_schema = ${schema} AND table_name IN ('checkpoints', 'checkpoint_blobs', 'checkpoint_writes')`,
      );
      if (new Set(columns.map(({ table_name }) => table_name)).size < 3) throw missingTablesError(`schema ${schema}`);
      return new PostgresSource(
        client,
        schema,
        columns.some(({ column_name }) => column_name === "task_path"),
      );
    } catch (thrown) {
      await client.end({ timeout: 1 });
      if (AgentmaticError.is(thrown)) throw thrown;
      throw new AgentmaticError(
        "Unavailable",
        "from: cannot read the source database. Check the URL, the credentials and that the server is reachable.",
        { cause: thrown },
      );
    }
  }

  async threads(after: string | undefined): Promise<readonly string[]> {
    const rows = await readOnly(
      this.#sql,
      (sql) => sql<{ thread_id: string }[]>`
      SELECT DISTINCT thread_id FROM ${this.#table("checkpoints")}
      WHERE ${after === undefined ? sql`true` : sql`thread_id > ${after}`} ORDER BY thread_id LIMIT ${rowsPerPage}`,
    );
    return rows.map(({ thread_id }) => thread_id);
  }

  async *checkpoints(threadId: string): AsyncGenerator<SourceCheckpoint> {
    for await (const keys of keyPages((after) => this.#listKeys(threadId, after))) {
      const [rows, writes] = await readOnly(this.#sql, async (sql) => {
        // Read the writes first. If the checkpoints still exist afterwards, no deletion affected either query.
        const writeRows = await sql<WriteRow[]>`
          SELECT checkpoint_ns, checkpoint_id, task_id, ${this.#hasPaths ? sql`task_path` : sql`'' AS task_path`}, idx,
            channel, type, blob
          FROM ${this.#byKeys("checkpoint_writes", threadId, keys)}`;
        const page = await sql<CheckpointRow[]>`
          SELECT checkpoint_ns, checkpoint_id, parent_checkpoint_id, checkpoint, metadata::text AS metadata
          FROM ${this.#byKeys("checkpoints", threadId, keys)} ORDER BY wanted.n`;
        return [page, writeRows] as const;
      });
      if (rows.length < keys.length) throw sourceChangedError(threadId);
      for (const row of rows) yield this.#toCheckpoint(threadId, row, writes);
    }
  }

  async close(): Promise<void> {
    await this.#sql.end();
  }

  #toCheckpoint(threadId: string, row: CheckpointRow, writes: readonly WriteRow[]): SourceCheckpoint {
    const { checkpoint_ns: ns, checkpoint_id: checkpointId, checkpoint } = row;
    const versions = checkpoint.channel_versions ?? {};
    const matching = writes.filter((write) => write.checkpoint_id === checkpointId && write.checkpoint_ns === ns);
    return {
      ns,
      checkpointId,
      parentId: row.parent_checkpoint_id,
      v: checkpoint.v ?? 1,
      ts: checkpoint.ts ?? new Date(0).toISOString(),
      versions,
      seen: checkpoint.versions_seen ?? {},
      step: Number((JSON.parse(row.metadata) as { step?: number }).step ?? -1),
      metadata: ["json", encoder.encode(row.metadata)],
      writes: matching.map((write): SourceWrite => {
        const { task_id: taskId, task_path: path, idx: index, channel } = write;
        return {
          taskId,
          path,
          index,
          channel,
          value: toSerializedValue(write.type, write.blob, `thread ${threadId}, channel ${channel}`),
        };
      }),
      values: (channels) => this.#loadValues(threadId, [checkpointId, ns], channels, versions),
    };
  }

  async #loadValues(
    threadId: string,
    [checkpointId, ns]: CheckpointKey,
    channels: readonly string[],
    versions: SourceCheckpoint["versions"],
  ): Promise<ReadonlyMap<string, SerializedValue>> {
    if (channels.length === 0) return new Map();
    const rows = await readOnly(
      this.#sql,
      (sql) => sql<{ channel: string; version: string; type: string; blob: Uint8Array | null }[]>`
      SELECT b.channel, b.version, b.type, b.blob FROM ${this.#table("checkpoint_blobs")} b
      JOIN unnest(${[...channels]}::text[], ${channels.map((channel) => String(versions[channel]))}::text[])
        AS wanted (channel, version) USING (channel, version)
      WHERE b.thread_id = ${threadId} AND b.checkpoint_ns = ${ns}`,
    );
    if (rows.length < channels.length) {
      const matching = this.#byKeys("checkpoints", threadId, [[checkpointId, ns]]);
      if ((await readOnly(this.#sql, (sql) => sql`SELECT 1 FROM ${matching}`)).length === 0)
        throw sourceChangedError(threadId);
    }
    const nonEmpty = rows.filter(({ type }) => type !== "empty");
    return new Map(
      nonEmpty.map(({ channel, type, blob }) => {
        return [channel, toSerializedValue(type, blob ?? new Uint8Array(), `thread ${threadId}, channel ${channel}`)];
      }),
    );
  }

  /** Orders by checkpoint ID, because IDs increase over time. LangGraph relies on the same order. */
  async #listKeys(threadId: string, [id, ns]: CheckpointKey): Promise<readonly CheckpointKey[]> {
    const rows = await readOnly(
      this.#sql,
      (sql) => sql<{ checkpoint_id: string; checkpoint_ns: string }[]>`
      SELECT checkpoint_id, checkpoint_ns FROM ${this.#table("checkpoints")}
      WHERE thread_id = ${threadId} AND (checkpoint_id, checkpoint_ns) > (${id}, ${ns})
      ORDER BY checkpoint_id, checkpoint_ns LIMIT ${keysPerPage}`,
    );
    return rows.map((row) => [row.checkpoint_id, row.checkpoint_ns]);
  }

  /**
   * `OFFSET 0` forces one index lookup per key. Without it the planner may choose a join that scans the whole thread.
   */
  #byKeys(table: string, threadId: string, keys: readonly CheckpointKey[]): PendingQuery<Row[]> {
    return this.#sql`
      unnest(${keys.map(([id]) => id)}::text[], ${keys.map(([, ns]) => ns)}::text[]) WITH ORDINALITY AS wanted (id, ns, n)
      CROSS JOIN LATERAL (SELECT * FROM ${this.#table(table)}
        WHERE thread_id = ${threadId} AND checkpoint_ns = wanted.ns AND checkpoint_id = wanted.id OFFSET 0) found`;
  }

  #table(name: string): PendingQuery<Row[]> {
    return this.#sql`${this.#sql(this.#schema)}.${this.#sql(name)}`;
  }
}

/** Runs `body` in a read-only transaction. A session setting would not work through a connection pooler. */
async function readOnly<T>(sql: Sql, body: (sql: TransactionSql) => PromiseLike<T>): Promise<T> {
  const transaction = async (tx: TransactionSql) => {
    // The driver can parse `bytea` only in hex format.
    await tx`SET LOCAL bytea_output = 'hex'`;
    return { read: await body(tx) };
  };
  return (await sql.begin("read only", transaction)).read as T;
}
