/**
 * Reads the tables of `@langchain/langgraph-checkpoint-sqlite`, where each checkpoint row holds the whole state as
 * JSON.
 */

import { AgentmaticError, invalid } from "../../../src/errors.ts";
import type { SerializedValue } from "../../../src/storage/checkpoint/langgraph/multi-value-envelope.ts";
import { type CheckpointKey, keyPages, keysPerPage, rowsPerPage } from "./checkpoint-key-pages.ts";
import type { Source, SourceCheckpoint, SourceWrite } from "./source-database-interface.ts";
import { missingTablesError, sourceChangedError, toSerializedValue } from "./source-errors.ts";

type Value = string | number | null | Uint8Array;
type Row = Readonly<Record<string, Value>>;

interface Database {
  prepare(sql: string): { all(...args: readonly Value[]): readonly unknown[] };
  close(): void;
}

interface CheckpointJson {
  readonly v?: number;
  readonly ts?: string;
  readonly channel_values?: Readonly<Record<string, unknown>>;
  readonly channel_versions?: SourceCheckpoint["versions"];
  readonly versions_seen?: SourceCheckpoint["seen"];
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export class SqliteSource implements Source {
  readonly #database: Database;
  readonly #hasPaths: boolean;

  private constructor(database: Database, hasPaths: boolean) {
    this.#database = database;
    this.#hasPaths = hasPaths;
  }

  static async open(path: string): Promise<SqliteSource> {
    if (path === "") throw invalid("from", "must include a file path, as in sqlite:FILE");
    const { DatabaseSync } = await import("node:sqlite").catch((cause: unknown) => {
      throw new AgentmaticError("Unsupported", "from: this runtime has no node:sqlite; run it on Node", { cause });
    });
    let database: Database | undefined;
    try {
      database = new DatabaseSync(path, { readOnly: true }) as Database;
      // SQLite reads the file only at the first query.
      const writeColumns = listColumns(database, "writes");
      if (writeColumns.length === 0 || listColumns(database, "checkpoints").length === 0)
        throw missingTablesError(path);
      return new SqliteSource(database, writeColumns.includes("task_path"));
    } catch (cause) {
      database?.close();
      if (AgentmaticError.is(cause)) throw cause;
      throw new AgentmaticError(
        "Unavailable",
        `from: cannot open ${path}. Check that the file exists, is readable and is a SQLite database.`,
        { cause },
      );
    }
  }

  async threads(after: string | undefined): Promise<readonly string[]> {
    const sql = "SELECT DISTINCT thread_id FROM checkpoints WHERE thread_id > ? ORDER BY thread_id LIMIT ?";
    return (this.#database.prepare(sql).all(after ?? "", rowsPerPage) as Row[]).map((row) => String(row.thread_id));
  }

  async *checkpoints(threadId: string): AsyncGenerator<SourceCheckpoint> {
    const byKey =
      this.#database.prepare(`SELECT checkpoint_ns, checkpoint_id, parent_checkpoint_id, type, checkpoint, metadata
      FROM checkpoints WHERE thread_id = ? AND checkpoint_id = ? AND checkpoint_ns = ?`);
    for await (const keys of keyPages((after) => this.#listKeys(threadId, after))) {
      for (const key of keys) {
        const [row] = byKey.all(threadId, ...key) as Row[];
        if (!row) throw sourceChangedError(threadId);
        yield this.#toCheckpoint(threadId, row);
      }
    }
  }

  async close(): Promise<void> {
    this.#database.close();
  }

  async #listKeys(threadId: string, after: CheckpointKey): Promise<readonly CheckpointKey[]> {
    const sql = `SELECT checkpoint_id, checkpoint_ns FROM checkpoints
      WHERE thread_id = ? AND (checkpoint_id, checkpoint_ns) > (?, ?) ORDER BY checkpoint_id, checkpoint_ns LIMIT ?`;
    const rows = this.#database.prepare(sql).all(threadId, ...after, keysPerPage) as Row[];
    return rows.map((row) => [String(row.checkpoint_id), String(row.checkpoint_ns)]);
  }

  #toCheckpoint(threadId: string, row: Row): SourceCheckpoint {
    const checkpointId = String(row.checkpoint_id);
    const ns = String(row.checkpoint_ns);
    const [type] = toSerializedValue(
      row.type as string | null,
      new Uint8Array(),
      `checkpoint ${checkpointId} of thread ${threadId}`,
    );
    if (type !== "json") {
      const text = `Cannot import checkpoint ${checkpointId} of thread ${threadId}: it uses a custom serializer (${type}), and only JSON is supported.`;
      throw new AgentmaticError("Unsupported", text);
    }
    const stored = JSON.parse(textOf(row.checkpoint!)) as CheckpointJson;
    const metadata = textOf(row.metadata!);
    const values = stored.channel_values ?? {};
    const versions = stored.channel_versions ?? {};
    return {
      ns,
      checkpointId,
      parentId: (row.parent_checkpoint_id as string | null) || null,
      v: stored.v ?? 1,
      ts: stored.ts ?? new Date(0).toISOString(),
      versions,
      unversioned: Object.keys(values).filter((channel) => !Object.hasOwn(versions, channel)),
      seen: stored.versions_seen ?? {},
      step: Number((JSON.parse(metadata) as { step?: number }).step ?? -1),
      metadata: ["json", encoder.encode(metadata)],
      writes: this.#loadWrites(threadId, ns, checkpointId),
      // Copy each value as plain JSON, without reviving LangChain objects.
      values: async (channels) =>
        new Map(
          channels
            .filter((channel) => Object.hasOwn(values, channel))
            .map((channel): [string, SerializedValue] => [
              channel,
              ["json", encoder.encode(JSON.stringify(values[channel]))],
            ]),
        ),
    };
  }

  #loadWrites(threadId: string, ns: string, checkpointId: string): readonly SourceWrite[] {
    const path = this.#hasPaths ? "task_path" : "'' AS task_path";
    const sql = `SELECT task_id, ${path}, idx, channel, type, value FROM writes
      WHERE thread_id = ? AND checkpoint_ns = ? AND checkpoint_id = ?`;
    return (this.#database.prepare(sql).all(threadId, ns, checkpointId) as Row[]).map((row) => {
      const channel = String(row.channel);
      const value = toSerializedValue(
        row.type as string | null,
        bytesOf(row.value!),
        `thread ${threadId}, channel ${channel}`,
      );
      return { taskId: String(row.task_id), path: String(row.task_path), index: Number(row.idx), channel, value };
    });
  }
}

function listColumns(database: Database, table: string): string[] {
  return (database.prepare(`PRAGMA table_info(${table})`).all() as Row[]).map(({ name }) => String(name));
}

function textOf(value: Value): string {
  return value instanceof Uint8Array ? decoder.decode(value) : String(value);
}

function bytesOf(value: Value): Uint8Array {
  return value instanceof Uint8Array ? value : encoder.encode(String(value));
}
