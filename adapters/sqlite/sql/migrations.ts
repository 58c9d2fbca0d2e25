import { inLine } from "../../../src/run/store/in-line.ts";

/**
 * Schema migrations: `migrations[n]` upgrades format n to n + 1.
 *
 * Integer keys keep recent threads and runs adjacent, so a transaction of 64 commits writes a few pages instead of 64.
 * Table names are prefixed because the application may share the file.
 */
export const migrations: readonly string[] = [
  `
  CREATE TABLE agentmatic_threads (
    id INTEGER PRIMARY KEY,
    thread TEXT NOT NULL UNIQUE,
    epoch INTEGER NOT NULL,
    nonce TEXT NOT NULL,
    commit_id TEXT,
    seq INTEGER NOT NULL,
    checkpoint_id TEXT,
    run_id TEXT,
    active TEXT,
    tickets INTEGER NOT NULL
  ) STRICT;

  CREATE TABLE agentmatic_runs (
    id INTEGER PRIMARY KEY,
    run TEXT NOT NULL UNIQUE,
    thread INTEGER NOT NULL,
    ticket INTEGER NOT NULL,
    live INTEGER NOT NULL,
    status TEXT NOT NULL,
    coordinator TEXT,
    revision INTEGER NOT NULL,
    lease INTEGER NOT NULL,
    cancel INTEGER NOT NULL,
    state TEXT NOT NULL
  ) STRICT;
  CREATE INDEX agentmatic_runs_thread ON agentmatic_runs (thread, live, ticket);
  CREATE INDEX agentmatic_runs_live ON agentmatic_runs (status, run) WHERE live = 1;

  -- The immutable part of a run, kept apart from the row that every heartbeat rewrites.
  CREATE TABLE agentmatic_specs (
    id INTEGER PRIMARY KEY,
    spec TEXT NOT NULL,
    input BLOB NOT NULL
  ) STRICT;

  -- checkpoint_id is not unique: the fence prevents duplicate commits, and tests can count them.
  CREATE TABLE agentmatic_checkpoints (
    id INTEGER PRIMARY KEY,
    thread INTEGER NOT NULL,
    seq INTEGER NOT NULL,
    ns TEXT NOT NULL,
    checkpoint_id TEXT NOT NULL,
    parent_id TEXT,
    run_id TEXT NOT NULL,
    step INTEGER NOT NULL,
    epoch INTEGER NOT NULL,
    versions TEXT NOT NULL,
    body BLOB NOT NULL,
    changed BLOB NOT NULL
  ) STRICT;
  CREATE UNIQUE INDEX agentmatic_checkpoints_seq ON agentmatic_checkpoints (thread, seq);
  CREATE INDEX agentmatic_checkpoints_name ON agentmatic_checkpoints (thread, ns, checkpoint_id, seq);

  CREATE TABLE agentmatic_writes (
    thread INTEGER NOT NULL,
    ns TEXT NOT NULL,
    checkpoint_id TEXT NOT NULL,
    task_id TEXT NOT NULL,
    kind TEXT NOT NULL,
    path TEXT NOT NULL,
    data BLOB NOT NULL,
    PRIMARY KEY (thread, ns, checkpoint_id, task_id, kind)
  ) STRICT, WITHOUT ROWID;

  -- turn orders members by their latest heartbeat.
  CREATE TABLE agentmatic_members (
    turn INTEGER PRIMARY KEY,
    member TEXT NOT NULL UNIQUE,
    beat INTEGER NOT NULL
  ) STRICT;
  `,
  `
  -- Adds the last-used time (epoch milliseconds) and the tombstone flag.
  ALTER TABLE agentmatic_threads ADD COLUMN touched REAL;
  ALTER TABLE agentmatic_threads ADD COLUMN deleted INTEGER NOT NULL DEFAULT 0;
  UPDATE agentmatic_threads SET
    touched = coalesce((
      SELECT max(json_extract(s.spec, '$.createdAtMs'))
      FROM agentmatic_runs r JOIN agentmatic_specs s ON s.id = r.id WHERE r.thread = agentmatic_threads.id), 0),
    deleted = seq = 0 AND NOT EXISTS (SELECT 1 FROM agentmatic_runs r WHERE r.thread = agentmatic_threads.id);
  -- Covers only idle threads, so that commits need not maintain the index.
  CREATE INDEX agentmatic_threads_touched ON agentmatic_threads (touched) WHERE active IS NULL AND deleted = 0;

  -- NULL in format 1 rows, because a backfill could hold the write lock for minutes.
  ALTER TABLE agentmatic_checkpoints ADD COLUMN at_ms REAL;

  -- Values from pruned commits that later checkpoints still reference.
  CREATE TABLE agentmatic_remains (
    id INTEGER PRIMARY KEY,
    thread INTEGER NOT NULL,
    seq INTEGER NOT NULL,
    ns TEXT NOT NULL,
    checkpoint_id TEXT NOT NULL,
    parent_id TEXT,
    run_id TEXT NOT NULL,
    step INTEGER NOT NULL,
    epoch INTEGER NOT NULL,
    at_ms REAL NOT NULL,
    changed BLOB NOT NULL
  ) STRICT;
  CREATE UNIQUE INDEX agentmatic_remains_seq ON agentmatic_remains (thread, seq);

  -- Makes the next write fail in a format 1 process that still has the file open.
  ${formatGuardTrigger("threads", "touched")}
  ${formatGuardTrigger("checkpoints", "at_ms")}
  `,
  `
  CREATE TABLE agentmatic_documents (
    key TEXT PRIMARY KEY,
    version TEXT NOT NULL,
    value BLOB NOT NULL
  ) STRICT, WITHOUT ROWID;
  `,
  `
  -- Set only if the commit skipped updating its thread row. The latest such commit is the head.
  ALTER TABLE agentmatic_checkpoints ADD COLUMN commit_id TEXT;
  `,
];

function formatGuardTrigger(table: string, column: string): string {
  return `
  CREATE TRIGGER agentmatic_${table}_format BEFORE INSERT ON agentmatic_${table} WHEN NEW.${column} IS NULL
  BEGIN
    SELECT RAISE(ABORT, 'the file has format 2 now: a newer version of agentmatic migrated it, restart with that one');
  END;`;
}

/** New files need no guard against format 1 writers, and the trigger costs a third of a checkpoint insert. */
export const dropFormatGuards = `
  DROP TRIGGER agentmatic_threads_format;
  DROP TRIGGER agentmatic_checkpoints_format;`;

/** SQLite uses a partial index only for a query that repeats its condition. */
export const isOutsideLines: string = `live = 1 AND (status <> 'queued' OR coordinator IS NOT '${inLine}')`;

/** Indexes the runs that recovery reads. It is added without a new format. The last columns make the planner prefer it. */
export const recoveryIndex: string = `
  CREATE INDEX IF NOT EXISTS agentmatic_runs_outside_lines ON agentmatic_runs (status, run, coordinator, live)
  WHERE ${isOutsideLines}`;

export const format: number = migrations.length;

/** This table never changes, so that an older version can read a newer file's format number. */
export const metaTable = `
  CREATE TABLE IF NOT EXISTS agentmatic_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID`;
