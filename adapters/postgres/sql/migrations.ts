/**
 * Schema migrations: `migrations[n]` upgrades format n to n + 1.
 *
 * IDs use `COLLATE "C"`, so that sort order and lock order (P18) do not depend on the server's locale.
 */
export type Migration = (schema: string) => string;

/** The unit of `threads.touched_hour`. */
export const hourMs: number = 60 * 60 * 1000;

const createTables: Migration = (schema) => `
  CREATE TABLE ${schema}.threads (
    thread_id text COLLATE "C" PRIMARY KEY,
    epoch bigint NOT NULL,
    -- Empty while the thread is unclaimed.
    nonce text COLLATE "C" NOT NULL,
    commit_id text COLLATE "C",
    seq bigint NOT NULL,
    checkpoint_id text COLLATE "C",
    run_id text COLLATE "C",
    active_run text COLLATE "C",
    -- The number of queued runs, so that finishing a run can skip the search for a successor.
    waiting integer NOT NULL,
    tickets bigint NOT NULL
    -- Every commit updates this row. Free space in the page allows HOT updates, which skip the indexes.
  ) WITH (fillfactor = 60, autovacuum_vacuum_scale_factor = 0.05);

  CREATE TABLE ${schema}.runs (
    run_id text COLLATE "C" PRIMARY KEY,
    thread_id text COLLATE "C" NOT NULL,
    ticket bigint NOT NULL,
    status text COLLATE "C" NOT NULL,
    revision bigint NOT NULL,
    attempt bigint NOT NULL,
    poison bigint NOT NULL,
    owner text COLLATE "C",
    coordinator text COLLATE "C",
    lease bigint NOT NULL,
    claim_seq bigint,
    base_set boolean NOT NULL,
    base text COLLATE "C",
    cancel_requested boolean NOT NULL,
    outcome bytea,
    history bytea NOT NULL
  ) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.05);
  CREATE INDEX runs_status ON ${schema}.runs (status, run_id);
  CREATE INDEX runs_thread ON ${schema}.runs (thread_id, ticket);

  -- The immutable part of a run, kept apart from the row that every heartbeat rewrites.
  CREATE TABLE ${schema}.specs (
    run_id text COLLATE "C" PRIMARY KEY,
    from_checkpoint_id text COLLATE "C",
    spec bytea NOT NULL,
    input bytea NOT NULL
  );

  -- checkpoint_id is not unique: the fence prevents duplicate commits, and tests can count them.
  CREATE TABLE ${schema}.checkpoints (
    thread_id text COLLATE "C" NOT NULL,
    seq bigint NOT NULL,
    epoch bigint NOT NULL,
    ns text COLLATE "C" NOT NULL,
    checkpoint_id text COLLATE "C" NOT NULL,
    parent_id text COLLATE "C",
    run_id text COLLATE "C" NOT NULL,
    step bigint NOT NULL,
    versions bytea NOT NULL,
    -- The earlier commits that hold the values of unchanged channels.
    sources bigint[] NOT NULL,
    changed bytea NOT NULL,
    body bytea NOT NULL,
    PRIMARY KEY (thread_id, seq)
  );
  CREATE INDEX checkpoints_name ON ${schema}.checkpoints (thread_id, ns, checkpoint_id, seq);

  CREATE TABLE ${schema}.writes (
    thread_id text COLLATE "C" NOT NULL,
    ns text COLLATE "C" NOT NULL,
    checkpoint_id text COLLATE "C" NOT NULL,
    task_id text COLLATE "C" NOT NULL,
    kind text COLLATE "C" NOT NULL,
    path text COLLATE "C" NOT NULL,
    data bytea NOT NULL,
    PRIMARY KEY (thread_id, ns, checkpoint_id, task_id, kind)
  );

  CREATE SEQUENCE ${schema}.turns;
  -- turn orders members by their latest heartbeat.
  CREATE TABLE ${schema}.members (
    member_id text COLLATE "C" PRIMARY KEY,
    beat bigint NOT NULL,
    turn bigint NOT NULL
  ) WITH (fillfactor = 50);`;

/**
 * Adds pruning and expiry. Two columns are renamed so that format 1 workers fail, because they would neither record
 * thread use nor recognize pruned checkpoints.
 */
const addPruningAndExpiry: Migration = (schema) => `
  -- Adds the commit time and the pruned flag. A constant default avoids a table rewrite.
  -- Format 1 commits have no time, so they get the negated migration time and age from now.
  EXECUTE format('ALTER TABLE ${schema}.checkpoints ADD COLUMN at_ms bigint DEFAULT -%s,
    ADD COLUMN hollow boolean NOT NULL DEFAULT false', now_ms);
  ALTER TABLE ${schema}.checkpoints ALTER COLUMN at_ms DROP DEFAULT;
  ALTER TABLE ${schema}.checkpoints RENAME COLUMN changed TO written;
  -- Existing threads count as used now, so that they do not expire immediately.
  EXECUTE format('ALTER TABLE ${schema}.threads ADD COLUMN touched_ms bigint NOT NULL DEFAULT %s,
    ADD COLUMN touched_hour integer DEFAULT %s', now_ms, now_ms / ${hourMs});
  ALTER TABLE ${schema}.threads ALTER COLUMN touched_ms DROP DEFAULT, ALTER COLUMN touched_hour DROP DEFAULT;
  ALTER TABLE ${schema}.threads RENAME COLUMN nonce TO holder;
  -- Indexed by hour, so that most commits stay HOT updates. The hour is NULL for a deleted thread.
  CREATE INDEX threads_touched ON ${schema}.threads (touched_hour, thread_id);
  -- Finds the latest checkpoint of a subgraph. Root checkpoints use the primary key instead.
  CREATE INDEX checkpoints_called ON ${schema}.checkpoints (thread_id, ns, seq) WHERE ns <> '';`;

const addDocuments: Migration = (schema) => `
  CREATE TABLE ${schema}.documents (
    key text COLLATE "C" PRIMARY KEY,
    version text COLLATE "C" NOT NULL,
    value bytea NOT NULL
  );`;

/**
 * Removes a new thread's ID from two of five indexes, since each random insert reads and logs a full page in a large
 * store. Two columns are renamed so that format 3 workers fail instead of querying runs without
 * an index.
 */
const reduceIndexes: Migration = (schema) => `
  ALTER TABLE ${schema}.threads RENAME COLUMN holder TO held_by;
  ALTER TABLE ${schema}.runs RENAME COLUMN claim_seq TO claimed_seq;
  -- The first run of a new thread is found through first_run instead of the index.
  ALTER TABLE ${schema}.threads ADD COLUMN first_run text COLLATE "C";
  ALTER TABLE ${schema}.runs ADD COLUMN is_first boolean NOT NULL DEFAULT false;
  DROP INDEX ${schema}.runs_thread, ${schema}.threads_touched;
  CREATE INDEX runs_thread ON ${schema}.runs (thread_id, ticket) WHERE NOT is_first;
  CREATE INDEX threads_touched ON ${schema}.threads (touched_hour);`;

export const migrations: readonly Migration[] = [createTables, addPruningAndExpiry, addDocuments, reduceIndexes];

export const format: number = migrations.length;

/**
 * Migrates any older format in one transaction, and leaves a newer one unchanged. Concurrent callers wait on an
 * advisory lock and then query the catalog tables, because `to_regnamespace` would use a cache from before the wait.
 * Existing objects need no CREATE privilege.
 */
export function setupStatement(
  name: string,
  { storeId, zone, region, limitMs }: { storeId: string; zone: string; region: string; limitMs: number },
): string {
  const schema = `"${name}"`;
  const steps = migrations.map((sql, at) => `IF stored <= ${at} THEN ${sql(schema)}\nEND IF;`).join("\n");
  return `SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL statement_timeout = ${limitMs};
DO $setup$
DECLARE
  stored integer := 0;
  now_ms bigint := extract(epoch FROM now()) * 1000;
BEGIN
  PERFORM pg_advisory_xact_lock(hashtextextended(${literal(`agentmatic ${name}`)}, 0));
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = ${literal(name)}) THEN CREATE SCHEMA ${schema}; END IF;
  IF NOT EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname = ${literal(name)} AND tablename = 'meta') THEN
    -- This table never changes, so that an older version can read a newer format number.
    CREATE TABLE ${schema}.meta (
      one boolean PRIMARY KEY DEFAULT true CHECK (one),
      format integer NOT NULL,
      store_id text COLLATE "C" NOT NULL,
      zone text COLLATE "C" NOT NULL,
      region text COLLATE "C" NOT NULL
    );
    INSERT INTO ${schema}.meta VALUES (true, 0, ${literal(storeId)}, ${literal(zone)}, ${literal(region)});
  END IF;
  SELECT m.format INTO stored FROM ${schema}.meta m;
  ${steps}
  UPDATE ${schema}.meta m SET format = ${format} WHERE m.format < ${format};
END
$setup$`;
}

function literal(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}
