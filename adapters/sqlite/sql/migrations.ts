import { inLine } from "../../../src/run/store/in-line.ts";

/** The format of releases 0.1 to 0.8. It lacks only parts of the search schema, and the recovery index. */
export const releasedFormat = 4;

/**
 * Integer keys keep recent threads and runs adjacent, so a transaction of 64 commits writes a few pages instead of 64.
 * Table names are prefixed because the application may share the file.
 */
export const createTables = `
  -- This table never changes, so that an older version can read a newer file's format number.
  CREATE TABLE agentmatic_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID;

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
    tickets INTEGER NOT NULL,
    -- The last-used time, in epoch milliseconds.
    touched REAL,
    deleted INTEGER NOT NULL DEFAULT 0
  ) STRICT;
  -- Covers only idle threads, so that commits need not maintain the index.
  CREATE INDEX agentmatic_threads_touched ON agentmatic_threads (touched) WHERE active IS NULL AND deleted = 0;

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
    changed BLOB NOT NULL,
    at_ms REAL,
    -- Set only if the commit skipped updating its thread row. The latest such commit is the head.
    commit_id TEXT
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

  CREATE TABLE agentmatic_documents (
    key TEXT PRIMARY KEY,
    version TEXT NOT NULL,
    value BLOB NOT NULL
  ) STRICT, WITHOUT ROWID;`;

/** SQLite uses a partial index only for a query that repeats its condition. */
export const isOutsideLines: string = `live = 1 AND (status <> 'queued' OR coordinator IS NOT '${inLine}')`;

/** Indexes the runs that recovery reads. The last columns make the planner prefer it. */
export const recoveryIndex: string = `
  CREATE INDEX IF NOT EXISTS agentmatic_runs_outside_lines ON agentmatic_runs (status, run, coordinator, live)
  WHERE ${isOutsideLines}`;
