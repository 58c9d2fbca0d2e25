/** A common synchronous interface over `node:sqlite` (Node and Deno) and `bun:sqlite`. */
import process from "node:process";
import type { DatabaseSync } from "node:sqlite";
import { AgentmaticError } from "../../../src/errors.ts";
import { hideWarnings } from "../../../src/run/globals/hide-warnings.ts";
import { readProperty } from "../../../src/util/read-property.ts";

export type SqlValue = string | number | null | Uint8Array;
export type Row = Record<string, SqlValue>;

export interface Statement<R> {
  /** Executes a write and returns the number of changed rows. */
  run(...values: SqlValue[]): number;
  /** Executes an insert and returns the new row ID. */
  insert(...values: SqlValue[]): number;
  get(...values: SqlValue[]): R | undefined;
  all(...values: SqlValue[]): R[];
}

export interface Database {
  exec(sql: string): void;
  prepare<R = Row>(sql: string): Statement<R>;
  /** True between BEGIN and its COMMIT or ROLLBACK. */
  readonly inTransaction: boolean;
  close(): void;
}

/** Opens or creates the file. Throws the runtime's own SQLite errors. */
export async function openDatabase(path: string): Promise<Database> {
  return "Bun" in globalThis ? openBun(path) : openNode(path);
}

function openNode(path: string): Database {
  const db = new (nodeSqlite().DatabaseSync)(path);
  return {
    exec: (sql) => db.exec(sql),
    prepare: <R>(sql: string) => nodeStatement<R>(db, sql),
    get inTransaction() {
      return db.isTransaction;
    },
    close: () => db.close(),
  };
}

function nodeStatement<R>(db: DatabaseSync, sql: string): Statement<R> {
  const statement = db.prepare(sql);
  return {
    run: (...values) => Number(statement.run(...values).changes),
    insert: (...values) => Number(statement.run(...values).lastInsertRowid),
    get: (...values) => (statement.get(...values) as R | undefined) ?? undefined,
    all: (...values) => statement.all(...values) as R[],
  };
}

/**
 * Suppresses Node 22's experimental warning for `node:sqlite`, which users cannot act on. Only that warning is
 * filtered, and only during this synchronous call.
 */
function nodeSqlite(): typeof import("node:sqlite") {
  const restore = hideWarnings(
    (warning, options) =>
      (readProperty(options, "type") ?? options) === "ExperimentalWarning" && String(warning).includes("SQLite"),
  );
  try {
    const module = process.getBuiltinModule("node:sqlite");
    if (!module)
      throw new AgentmaticError(
        "Unsupported",
        `This runtime (${process.version}) has no node:sqlite module. Upgrade it to use SqliteSaver.`,
      );
    return module;
  } finally {
    restore();
  }
}

/** The parts of `bun:sqlite` in use. Importing its types would add all of Bun's globals. */
interface BunSqlite {
  readonly Database: new (path: string, options: { readwrite: boolean; create: boolean }) => BunDatabase;
}

interface BunDatabase {
  exec(sql: string): unknown;
  prepare(sql: string): BunStatement;
  readonly inTransaction: boolean;
  close(): void;
}

interface BunStatement {
  run(...values: SqlValue[]): { readonly changes: number; readonly lastInsertRowid: number | bigint };
  get(...values: SqlValue[]): unknown;
  all(...values: SqlValue[]): unknown[];
  finalize(): void;
}

async function openBun(path: string): Promise<Database> {
  // A variable keeps tsc and bundlers from trying to resolve this Bun-only module.
  const name: string = "bun:sqlite";
  const { Database } = (await import(name)) as BunSqlite;
  const db = new Database(path, { readwrite: true, create: true });
  const statements: BunStatement[] = [];
  return {
    exec: (sql) => void db.exec(sql),
    prepare<R>(sql: string) {
      const statement = db.prepare(sql);
      statements.push(statement);
      return bunStatement<R>(statement);
    },
    get inTransaction() {
      return db.inTransaction;
    },
    close() {
      // An unfinalized statement holds the file and its locks until it is garbage collected.
      for (const statement of statements) statement.finalize();
      db.close();
    },
  };
}

function bunStatement<R>(statement: BunStatement): Statement<R> {
  return {
    run: (...values) => statement.run(...values).changes,
    insert: (...values) => Number(statement.run(...values).lastInsertRowid),
    get: (...values) => (statement.get(...values) as R | null) ?? undefined,
    all: (...values) => statement.all(...values) as R[],
  };
}
