// Only the migration changes an earlier release's schema, and processes of other releases get a clear error.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import postgres from "postgres";
import { expect, onTestFinished, test, vi } from "vitest";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { end } from "../../../../src/run/lifecycle/state-transitions.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { storeFormat as format } from "../../../../src/storage/checkpoint/store-format.ts";
import {
  admitAndClaim,
  admitRun,
  commitFinalStep,
  commitStep,
  nextCommit,
  requireRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { message, readMessages } from "../../../../src/testing/conformance/wait-fixtures.ts";
import { dumpStore, seedFormat3 } from "../../../fixtures/sqlite/sample-data.ts";
import { canonical } from "../../../simulation/model/canonical-result.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { migrate } from "../../../support/migrate.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { until } from "../../../support/wait.ts";
import { PostgresFixture } from "./fixture.ts";

const olderFormat = errorWith("FailedPrecondition", { reason: "older-format", format: 4 }, "--migrate --stopped");

/** Creates a database with the tables and data of the released format, from before there were searches. */
async function restoreReleasedFormat() {
  const url = await createDatabase();
  const sql = connect(url);
  await sql.unsafe(readFileSync(join(import.meta.dirname, "../../../fixtures/postgres/format-4.sql"), "utf8"));
  return { url, sql };
}

function connect(url: string): postgres.Sql {
  const sql = postgres(url, { max: 2, onnotice: () => {} });
  onTestFinished(() => sql.end({ timeout: 0 }));
  return sql;
}

async function describeSchema(sql: postgres.Sql): Promise<string[]> {
  const rows =
    await sql`SELECT concat_ws(' ', table_name, ordinal_position, column_name, udt_name, is_nullable, column_default,
      collation_name) FROM information_schema.columns WHERE table_schema = 'agentmatic'
    UNION ALL SELECT concat_ws(' ', pg_get_indexdef(indexrelid), indisvalid) FROM pg_index
    WHERE indrelid::regclass::text LIKE 'agentmatic.%'`.values();
  return rows.flat().toSorted();
}

test("the migration keeps all data, and leaves the schema of a new store", async () => {
  const { url, sql } = await restoreReleasedFormat();
  await using saver = new PostgresSaver({ url });
  await migrate(saver);
  const reference = new MemorySaver({ region: "eu-west-1" });
  await seedFormat3(reference);
  expect(canonical(await dumpStore(saver))).toBe(canonical(await dumpStore(reference)));

  const newUrl = await createDatabase();
  await using created = new PostgresSaver({ url: newUrl });
  await created.setup();
  expect(await describeSchema(sql)).toEqual(await describeSchema(connect(newUrl)));
});

test("lists, activates and deletes migrated runs alongside new ones", async () => {
  await using saver = new PostgresSaver({ url: (await restoreReleasedFormat()).url });
  await migrate(saver);
  const runsOf = async (threadId: string) =>
    (await saver.listRuns({ threadId, limit: 10 })).map(({ spec }) => spec.runId);
  await commitFinalStep(saver, await admitAndClaim(saver, { threadId: "forked", runId: "forked-3" }));
  expect(await runsOf("forked")).toEqual(["forked-1", "forked-2", "forked-3"]);
  await saver.deleteThread("forked");
  for (const runId of ["forked-1", "forked-2", "forked-3"]) expect(await saver.getRun(runId)).toBeUndefined();
  await saver.updateRun("flying-1", end(await requireRun(saver, "flying-1"), "cancelled", { checkpointId: null }));
  expect(await saver.getRun("flying-2")).toMatchObject({ active: true });
});

test.each([false, true])("a start waits for no lock, and changes no table (pooler: %s)", async (pooler) => {
  const { url, sql } = await restoreReleasedFormat();
  const tables = "agentmatic.threads, agentmatic.runs, agentmatic.specs, agentmatic.documents";
  const startWhileLocked = () =>
    sql.begin(async (holder) => {
      await holder.unsafe(`LOCK ${tables}`);
      await using saver = new PostgresSaver({ url, pooler });
      await saver.setup();
    });
  const before = await describeSchema(sql);
  await expect(startWhileLocked()).rejects.toThrow(olderFormat);
  expect(await describeSchema(sql)).toEqual(before);

  await using saver = new PostgresSaver({ url, pooler });
  await migrate(saver);
  await expect(startWhileLocked()).resolves.toBeUndefined();
});

test("the migration replaces an index whose concurrent build was interrupted", async () => {
  const { url, sql } = await restoreReleasedFormat();
  const build = sql`CREATE UNIQUE INDEX CONCURRENTLY specs_created ON agentmatic.specs ((1))`;
  await expect(build).rejects.toMatchObject({ code: "23505" });
  await using saver = new PostgresSaver({ url });
  await migrate(saver);
  const index =
    await sql`SELECT indisvalid, indisunique FROM pg_index WHERE indexrelid = 'agentmatic.specs_created'::regclass`;
  expect(index).toEqual([{ indisvalid: true, indisunique: false }]);
});

test("a role that does not own the tables changes nothing, and is told why", async () => {
  const { url, sql } = await restoreReleasedFormat();
  const role = `worker_${new URL(url).pathname.replace(/\W/g, "")}`;
  await sql.unsafe(`CREATE ROLE ${role} LOGIN PASSWORD 'worker'; GRANT USAGE ON SCHEMA agentmatic TO ${role};
    GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA agentmatic TO ${role}`);
  await using saver = new PostgresSaver({
    url: Object.assign(new URL(url), { username: role, password: "worker" }).href,
  });
  await expect(migrate(saver)).rejects.toThrow(errorWith("FailedPrecondition", { sqlstate: "42501" }, "owner"));
  await expect(saver.setup()).rejects.toThrow(olderFormat);
  await sql.unsafe(`DROP OWNED BY ${role}; DROP ROLE ${role}`);
});

test("the migration rewrites no table", async () => {
  const { url, sql } = await restoreReleasedFormat();
  const listFiles = () =>
    sql`SELECT relname, relfilenode FROM pg_class WHERE relnamespace = 'agentmatic'::regnamespace AND relkind = 'r'`;
  const before = await listFiles();
  await using saver = new PostgresSaver({ url });
  await migrate(saver);
  expect(await listFiles()).toEqual(expect.arrayContaining([...before]));
});

test.each(["owns", "was granted"])(
  "a role that %s the tables can use the one that another role's migration adds",
  async (how) => {
    const { url, sql } = await restoreReleasedFormat();
    const role = `worker_${new URL(url).pathname.replace(/\W/g, "")}`;
    await sql.unsafe(`CREATE ROLE ${role} LOGIN PASSWORD 'worker'; GRANT USAGE ON SCHEMA agentmatic TO ${role}`);
    for (const { tablename } of await sql`SELECT tablename FROM pg_tables WHERE schemaname = 'agentmatic'`) {
      const table = `agentmatic.${tablename}`;
      await sql.unsafe(
        how === "owns"
          ? `ALTER TABLE ${table} OWNER TO ${role}`
          : `GRANT SELECT, INSERT, UPDATE, DELETE ON ${table} TO ${role}`,
      );
    }
    await using admin = new PostgresSaver({ url });
    await migrate(admin);
    await using saver = new PostgresSaver({
      url: Object.assign(new URL(url), { username: role, password: "worker" }).href,
    });
    await saver.waits.send(message("new", "a"));
    expect(await readMessages(saver, "new")).toEqual(["a"]);
    await saver.deleteThread("new");
    await sql.unsafe(`DROP OWNED BY ${role}; DROP ROLE ${role}`);
  },
);

test("a format that no release wrote is not migrated", async () => {
  const { url, sql } = await restoreReleasedFormat();
  await sql`UPDATE agentmatic.meta SET format = 3`;
  await using saver = new PostgresSaver({ url });
  await expect(migrate(saver)).rejects.toThrow(errorWith("FailedPrecondition", { reason: "unreleased-format" }));
});

test("every call reports the newer format after another version migrates the store", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver);
  await commitStep(saver, held);
  await fixture.query(`ALTER TABLE $.threads RENAME COLUMN holder_nonce TO other; ALTER TABLE $.checkpoints RENAME COLUMN written
    TO other; UPDATE $.meta SET format = ${format + 1}`);
  const newerFormat = {
    code: "FailedPrecondition",
    details: { reason: "newer-format", format: format + 1 },
  };
  const { threadId, runId, fence } = held;
  expect(await saver.commit([nextCommit(held)])).toMatchObject([{ ok: false, error: newerFormat }]);
  for (const call of [
    () => admitRun(saver),
    () => saver.renew([{ fence, runId }]),
    () => saver.get(threadId, ""),
    () => saver.list({ threadId, limit: 10 }),
    () => saver.commits({ threadId, afterSeq: 0, limit: 10 }),
    () => saver.identity(),
    () => saver.setup(),
  ]) {
    await expect(call(), String(call)).rejects.toMatchObject(newerFormat);
  }
});

test("a migration may exceed the statement timeout", async () => {
  const { url, sql } = await restoreReleasedFormat();
  const reader = await sql.reserve();
  await reader`BEGIN`;
  await reader`SELECT FROM agentmatic.threads`;
  const saver = new PostgresSaver({ url, statementTimeoutMs: 100 });
  const migrating = migrate(saver);
  // 1,300 ms exceeds the statement timeout plus the client's one-second grace period.
  const waited = async () => {
    const rows = await sql`SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()
      AND now() - query_start > interval '1300 ms'`;
    return rows.length > 0;
  };
  await until(waited, { what: "the migration to block", timeoutMs: 10_000 });
  await reader`ROLLBACK`;
  reader.release();
  await migrating;
  expect(await saver.identity()).toMatchObject({ format });
  await saver.close();
});

test("a preview does not migrate a store", async () => {
  vi.stubEnv("AGENTMATIC_PREVIEW", "change");
  onTestFinished(() => void vi.unstubAllEnvs());
  await using saver = new PostgresSaver({ url: (await restoreReleasedFormat()).url });
  await expect(migrate(saver)).rejects.toThrow(errorWith("FailedPrecondition", {}, "AGENTMATIC_PREVIEW"));
  await expect(saver.setup()).rejects.toThrow(olderFormat);
});
