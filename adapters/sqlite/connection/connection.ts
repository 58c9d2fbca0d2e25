/** Opens a database file and manages its pragmas, prepared statements and transactions. */

import { existsSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { AgentmaticError } from "../../../src/errors.ts";
import { type Database, openDatabase, type Row, type Statement } from "./driver.ts";
import { type LockedCheckpoints, lockCheckpoints } from "./locked-checkpoints.ts";

export type Synchronous = "full" | "normal";

/** The part of a connection that operations use inside a transaction. */
export interface SqliteSession {
  /** Prepares and caches a statement. The cache is unbounded, so never interpolate values into the text. */
  sql<R = Row>(text: string): Statement<R>;
  /**
   * Caches the row IDs of claimed threads, saving a tenth of each commit. Entries are only hints, because the insert
   * may have been rolled back.
   */
  readonly threadRowIds: Map<string, number>;
}

export interface SqliteConnection extends SqliteSession {
  /** Throws a busy error (see `isBusy`) if the file is locked. */
  begin(kind: "IMMEDIATE" | "DEFERRED"): void;
  commit(): void;
  /** Does nothing if the transaction has already ended. */
  rollback(): void;
  exec(text: string): void;
  /** Returns false if another connection is using the WAL. */
  truncateWal(): boolean;
  close(): void;
}

/** Opens an existing file. Throws `FailedPrecondition` if it does not exist. */
export async function openExisting(path: string, synchronous: Synchronous): Promise<SqliteConnection> {
  if (!existsSync(path))
    throw new AgentmaticError("FailedPrecondition", `SQLite ${path}: no such file; run setup() on the saver`, {
      details: { reason: "not-set-up" },
    });
  rejectHardLinks(path);
  return await connect(await openDatabase(path), synchronous);
}

/** Opens or creates the file. Throws `FailedPrecondition` if its directory does not exist. */
export async function openOrCreate(path: string, synchronous: Synchronous): Promise<SqliteConnection> {
  const folder = dirname(path);
  if (!existsSync(folder))
    throw new AgentmaticError(
      "FailedPrecondition",
      `SQLite ${path}: the directory ${folder} does not exist. Create it first.`,
    );
  rejectHardLinks(path);
  return await connect(await openDatabase(path), synchronous);
}

/**
 * SQLite recompiles a statement on every call if the planner inspected a parameter, which costs ten times a row lookup
 * (https://www.sqlite.org/c3ref/prepare.html). That happens for limits and, in some builds, keys. `+?` prevents it.
 */
function preventReplanning(text: string): string {
  return text.replaceAll("?", "+?");
}

/**
 * `busy_timeout` is 0 because SQLite's own wait would block the event loop; `WriteQueue` waits instead (P20). A WAL
 * checkpoint every 4,000 pages (32 MiB) copies frequently rewritten pages only once. `journal_size_limit` shrinks a WAL
 * that has grown.
 */
async function connect(db: Database, synchronous: Synchronous): Promise<SqliteConnection> {
  let checkpoints: LockedCheckpoints | undefined;
  try {
    db.exec(`
      PRAGMA busy_timeout = 0;
      PRAGMA synchronous = ${synchronous === "full" ? "FULL" : "NORMAL"};
      PRAGMA wal_autocheckpoint = 4000;
      PRAGMA journal_size_limit = 67108864;
      PRAGMA cache_size = -16384;
      PRAGMA temp_store = MEMORY;
    `);
    checkpoints = await lockCheckpoints(db);
  } catch (error) {
    db.close();
    throw error;
  }
  const statements = new Map<string, Statement<unknown>>();
  const sql = <R>(text: string): Statement<R> => {
    const cached = statements.get(text);
    if (cached) return cached as Statement<R>;
    const statement = db.prepare<R>(preventReplanning(text));
    statements.set(text, statement as Statement<unknown>);
    return statement;
  };
  const begin = { IMMEDIATE: sql("BEGIN IMMEDIATE"), DEFERRED: sql("BEGIN DEFERRED") };
  let isWriting = false;
  return {
    sql,
    threadRowIds: new Map(),
    begin(kind) {
      begin[kind].run();
      isWriting = kind === "IMMEDIATE";
    },
    commit() {
      sql("COMMIT").run();
      if (isWriting) checkpoints?.checkpointIfDue();
    },
    rollback() {
      if (db.inTransaction) db.exec("ROLLBACK");
    },
    exec: (text) => db.exec(text),
    truncateWal() {
      // If it cannot get the write lock, this checkpoint proceeds without it. Waiting for the lock avoids that.
      if (checkpoints) db.exec("PRAGMA busy_timeout = 500");
      try {
        return !sql<{ busy: number }>("PRAGMA wal_checkpoint(TRUNCATE)").get()?.busy;
      } finally {
        db.exec("PRAGMA busy_timeout = 0");
      }
    },
    close() {
      checkpoints?.close();
      db.close();
    },
  };
}

/**
 * Throws `FailedPrecondition` if the file has hard links, because each name gets its own WAL and locks
 * (https://www.sqlite.org/howtocorrupt.html#multiple_links_to_the_same_file). Call it before opening, which may write.
 */
function rejectHardLinks(path: string): void {
  if (countLinks(path) < 2) return;
  const text = `SQLite ${path}: the file has multiple hard links, which can corrupt the database. Remove the extra links.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "hard-links" } });
}

/** Returns 0 if the path is not an accessible file. Opening it then reports the reason. */
function countLinks(path: string): number {
  try {
    const found = statSync(path);
    return found.isFile() ? found.nlink : 0;
  } catch {
    return 0;
  }
}
