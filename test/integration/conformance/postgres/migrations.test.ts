// Old schemas are migrated once and stay readable, and processes of other versions get a clear error.
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import postgres from "postgres";
import { expect, onTestFinished, test, vi } from "vitest";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { format } from "../../../../adapters/postgres/sql/migrations.ts";
import { end } from "../../../../src/run/lifecycle/state-transitions.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import {
  admitAndClaim,
  admitRun,
  claimRequest,
  commitFinalStep,
  commitStep,
  nextCommit,
  requireRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { dumpStore, seedFormat1, seedFormat2, seedFormat3 } from "../../../fixtures/sqlite/sample-data.ts";
import { canonical } from "../../../simulation/model/canonical-result.ts";
import { bundled } from "../../../support/bundle.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { start } from "../../../support/process.ts";
import { until } from "../../../support/wait.ts";
import { PostgresFixture } from "./fixture.ts";

const fixtures = join(import.meta.dirname, "../../../fixtures/postgres");
const program = bundled("bin/agentmatic-worker.ts");
const dayMs = 24 * 60 * 60 * 1000;

/** Creates a database from the fixture of the given format, and returns its URL. */
async function restoreFormat(version: number): Promise<string> {
  const url = await createDatabase();
  const sql = postgres(url, { max: 1, onnotice: () => {} });
  await sql.unsafe(readFileSync(join(fixtures, `format-${version}.sql`), "utf8"));
  await sql.end();
  return url;
}

test("setup() migrates format 1, which stays readable and writable", async () => {
  const url = await restoreFormat(1);
  const saver = new PostgresSaver({ url });
  await expect(saver.identity()).rejects.toThrow(
    errorWith("FailedPrecondition", { reason: "older-format", format: 1 }),
  );
  await saver.setup();
  const reference = new MemorySaver({ region: "eu-west-1" });
  await seedFormat1(reference);
  expect(await dumpStore(saver)).toEqual(await dumpStore(reference));
  expect(await saver.identity()).toMatchObject({ id: "YyV0vvQeWk8qxngBq9e0f-", region: "eu-west-1", format });
  // Existing threads count as last used at the time of the migration.
  expect(await saver.expire({ beforeMs: Date.now() - dayMs, limit: 100 })).toEqual([]);
  expect(await saver.threads({ limit: 100 })).toEqual(["asked", "forked", "in-flight"]);
  expect(await saver.prune({ threadId: "forked", beforeMs: Date.now() - dayMs })).toBe(0);
  expect(await saver.prune({ threadId: "forked" })).toBe(4);
  expect((await saver.get("forked", ""))?.checkpoint).toEqual((await reference.get("forked", ""))?.checkpoint);
  const claim = await saver.claim(claimRequest(await requireRun(saver, "queued-1")));
  expect(claim.fence.epoch).toBe(1);
  expect(await saver.expire({ beforeMs: Date.now() + dayMs, limit: 100 })).toEqual(["asked", "deleted", "forked"]);
  await saver.close();
});

test("every format has a fixture", () => {
  const missing = Array.from({ length: format }, (_, index) => `format-${index + 1}.sql`);
  expect(missing.filter((name) => !existsSync(join(fixtures, name)))).toEqual([]);
});

test.each([
  [2, seedFormat2],
  [3, seedFormat3],
  [4, seedFormat3],
])("reads data stored in format %i", async (version, seed) => {
  const saver = new PostgresSaver({ url: await restoreFormat(version) });
  await saver.setup();
  const reference = new MemorySaver({ region: "eu-west-1" });
  await seed(reference);
  expect(canonical(await dumpStore(saver))).toBe(canonical(await dumpStore(reference)));
  await saver.close();
});

test.each([3, 4])("lists, activates and deletes runs stored in format %i alongside new ones", async (version) => {
  const url = await restoreFormat(version);
  await using saver = new PostgresSaver({ url });
  await saver.setup();
  const runsOf = async (threadId: string) =>
    (await saver.listRuns({ threadId, limit: 10 })).map(({ spec }) => spec.runId);
  await commitFinalStep(saver, await admitAndClaim(saver, { threadId: "forked", runId: "forked-3" }));
  expect(await runsOf("forked")).toEqual(["forked-1", "forked-2", "forked-3"]);
  await saver.deleteThread("forked");
  for (const runId of ["forked-1", "forked-2", "forked-3"]) expect(await saver.getRun(runId)).toBeUndefined();
  await saver.updateRun("flying-1", end(await requireRun(saver, "flying-1"), "cancelled", { checkpointId: null }));
  expect(await saver.getRun("flying-2")).toMatchObject({ active: true });
});

test("format 3 statements that use claims or run records fail on a migrated store", async () => {
  const url = await restoreFormat(3);
  await using saver = new PostgresSaver({ url });
  const sql = postgres(url, { max: 1 });
  const statements = [
    () => sql`SELECT holder FROM agentmatic.threads`,
    () => sql`SELECT claim_seq FROM agentmatic.runs`,
  ];
  for (const statement of statements) await statement();
  await saver.setup();
  for (const statement of statements) await expect(statement()).rejects.toMatchObject({ code: "42703" });
  await sql.end();
});

test("concurrent migrations by many processes all succeed", async () => {
  const url = await restoreFormat(1);
  const command = [program, "--migrate", "--store", url];
  const children = await Promise.all(Array.from({ length: 3 }, () => start(process.execPath, command)));
  const savers = Array.from({ length: 12 }, () => new PostgresSaver({ url }));
  await Promise.all(savers.map((saver) => saver.setup()));
  for (const child of children) {
    expect(await child.exited, child.output).toEqual({ code: 0, signal: null });
    expect(child.output).toContain("YyV0vvQeWk8qxngBq9e0f-");
    expect(child.output.split(/\W/)).toContain(String(format));
  }
  for (const saver of savers) await saver.close();
});

test("format 1 statements that write or read checkpoints fail on a migrated store", async () => {
  const url = await restoreFormat(1);
  const saver = new PostgresSaver({ url });
  const sql = postgres(url, { max: 1 });
  const writes = () => sql`UPDATE agentmatic.threads SET commit_id = commit_id WHERE nonce <> ''`;
  const reads = () => sql`SELECT body, changed FROM agentmatic.checkpoints`;
  for (const statement of [writes, reads]) await statement();
  await saver.setup();
  for (const statement of [writes, reads]) await expect(statement()).rejects.toMatchObject({ code: "42703" });
  await sql.end();
  await saver.close();
});

test("every call reports the newer format after another version migrates the store", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver);
  await commitStep(saver, held);
  await fixture.query(`ALTER TABLE $.threads RENAME COLUMN held_by TO other; ALTER TABLE $.checkpoints RENAME COLUMN written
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
  const url = await restoreFormat(1);
  const sql = postgres(url, { max: 2, onnotice: () => {} });
  const reader = await sql.reserve();
  await reader`BEGIN`;
  await reader`SELECT FROM agentmatic.threads`;
  const saver = new PostgresSaver({ url, statementTimeoutMs: 100 });
  const migrating = saver.setup();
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
  await sql.end();
});

test("a preview does not migrate a store", async () => {
  vi.stubEnv("AGENTMATIC_PREVIEW", "change");
  onTestFinished(() => void vi.unstubAllEnvs());
  const saver = new PostgresSaver({ url: await restoreFormat(1) });
  await expect(saver.setup()).rejects.toThrow(errorWith("FailedPrecondition", {}, "AGENTMATIC_PREVIEW"));
  await expect(saver.identity()).rejects.toThrow(errorWith("FailedPrecondition", { format: 1 }));
  await saver.close();
});
