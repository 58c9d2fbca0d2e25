// Sessions with non-default settings, deallocated prepared statements or stale catalog caches.
import postgres from "postgres";
import { expect, test } from "vitest";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { requestCancel } from "../../../../src/run/lifecycle/state-transitions.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  commitFinalStep,
  commitStep,
  requireRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { startPostgres } from "../../../support/postgres.ts";
import { PostgresFixture } from "./fixture.ts";

/** Creates a database in which every session starts with the setting. */
async function openWithSetting(setting: string): Promise<PostgresFixture> {
  const fixture = await PostgresFixture.open();
  await fixture.query(`ALTER DATABASE "${new URL(fixture.url).pathname.slice(1)}" SET ${setting}`);
  return fixture;
}

test("P19: stores bytes and booleans correctly after a prepared statement is deallocated", async () => {
  await using fixture = await PostgresFixture.open();
  const sql = postgres(fixture.url, { max: 1, onnotice: () => {} });
  const saver = await fixture.saver({ sql, shareConnections: true, connections: 1 });
  for (const round of ["prepared", "forgotten"]) {
    const held = await admitAndClaim(saver);
    await commitStep(saver, held, { values: { text: bytes(round) } });
    await saver.updateRun(held.runId, requestCancel(await requireRun(saver, held.runId)));
    expect((await saver.get(held.threadId, ""))?.checkpoint.values).toEqual({ text: bytes(round) });
    const { spec, state } = await requireRun(saver, held.runId);
    expect([spec.input, state.cancelRequested]).toEqual([bytes("hello"), true]);
    // The pool's owner may do this, and a pooler without prepared statement support has the same effect.
    await sql`DEALLOCATE ALL`;
  }
  await sql.end();
});

const document = (name: string, version = "1") => ({
  key: `pooled/${name}`,
  version,
  expected: null,
  value: bytes(name),
});

test("P19: two deallocated statements on a shared connection each get their own result", async () => {
  await using fixture = await PostgresFixture.open();
  const sql = postgres(fixture.url, { max: 1, onnotice: () => {} });
  const saver = await fixture.saver({ sql, shareConnections: true });
  await saver.putDocument(document("there"));
  await sql`DEALLOCATE ALL`;
  const puts = [document("new"), document("there", "2")].map((put) => saver.putDocument(put));
  expect(await Promise.allSettled(puts)).toMatchObject([{ status: "fulfilled" }, { reason: { code: "Conflict" } }]);
  await sql.end();
});

test("P19: the application's use of its pool does not affect the saver's connections", async () => {
  await using fixture = await PostgresFixture.open();
  const sql = postgres(fixture.url, { max: 1, onnotice: () => {} });
  const saver = await fixture.saver({ sql });
  await sql`BEGIN`;
  await saver.putDocument(document("kept"));
  await sql`ROLLBACK`;
  // An invalid query behind one in flight makes the driver mismatch all later responses on that connection.
  for (const query of [sql`SELECT 1`, sql`SELECT ${undefined as never}`]) query.catch(() => {});
  const found = await Promise.all(["kept", "absent"].map((name) => saver.getDocument(document(name).key)));
  expect(found.map((stored) => stored?.value)).toEqual([bytes("kept"), undefined]);
  await sql.end({ timeout: 0 });
});

test.each(["read committed", "repeatable read"])(
  "a setup that waited for another one sees its schema under %s",
  async (level) => {
    await using fixture = await openWithSetting(`default_transaction_isolation = '${level}'`);
    const pools = [1, 2].map(() => postgres(fixture.url, { max: 1, onnotice: () => {} }));
    // A session caches that the schema is missing, and waiting for an advisory lock does not refresh that cache.
    for (const sql of pools) await sql`SELECT to_regnamespace(${fixture.schema})`;
    const holder = await fixture.admin.reserve();
    await holder`SELECT pg_advisory_lock(hashtextextended(${`agentmatic ${fixture.schema}`}, 0))`;
    const savers = Promise.allSettled(pools.map((sql) => fixture.saver({ sql, shareConnections: true })));
    await fixture.waitForBlocked(2);
    await holder`SELECT pg_advisory_unlock_all()`;
    holder.release();
    expect((await savers).filter(({ status }) => status === "rejected")).toEqual([]);
    for (const sql of pools) await sql.end();
  },
);

test.each([
  ["bytea_output", "escape"],
  ["array_nulls", "off"],
])("overrides %s = %s in its own sessions, and rejects it behind a pooler", async (name, value) => {
  await using fixture = await openWithSetting(`${name} = '${value}'`);
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver);
  await commitStep(saver, held, { values: { text: bytes("text") } });
  expect((await saver.get(held.threadId, ""))?.checkpoint.values).toEqual({ text: bytes("text") });
  const expectedError = { code: "FailedPrecondition", message: expect.stringContaining(name) };
  await expect(fixture.saver({ pooler: true })).rejects.toMatchObject(expectedError);
});

test("uses read committed regardless of the database's default", async () => {
  await using fixture = await openWithSetting("default_transaction_isolation = 'serializable'");
  const saver = await fixture.saver();
  await fixture.query(`ALTER TABLE $.members ADD COLUMN level text DEFAULT current_setting('transaction_isolation')`);
  await saver.beat("member");
  expect(await fixture.query("SELECT level FROM $.members")).toEqual([{ level: "read committed" }]);
});

test("reports a failure in the driver's retry of a deallocated statement as Unavailable", async () => {
  await using fixture = await PostgresFixture.open();
  const sql = postgres(fixture.url, { max: 1, onnotice: () => {} });
  const saver = await fixture.saver({ sql, shareConnections: true });
  const held = await admitAndClaim(saver);
  await saver.touch(held.threadId, 2_000_000_000_000);
  await sql`DEALLOCATE ALL`;
  await fixture.lockHead(held.threadId);
  const failure = { code: "Unavailable", details: { sqlstate: "26000" } };
  const touched = saver.touch(held.threadId, 2_000_000_000_001).catch((error: unknown) => error);
  const [pid] = await fixture.waitForBlocked(1);
  await fixture.query(`SELECT pg_cancel_backend(${pid})`);
  expect(await touched).toMatchObject(failure);
  await sql.end();
});

test("rejects shareConnections without a pool", () => {
  expect(() => new PostgresSaver({ url: "postgres://db/x", shareConnections: true })).toThrow(
    errorWith("InvalidArgument", { field: "shareConnections" }),
  );
});

test("reads pruned commits with standard_conforming_strings off", async () => {
  await using fixture = await openWithSetting("standard_conforming_strings = off");
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver);
  const { threadId } = held;
  for (const name of ["old", "new"]) await commitStep(saver, held, { values: { [name]: bytes(name) } });
  await commitFinalStep(saver, held);
  await saver.prune({ threadId, keepLast: 1 });
  const [first] = await saver.commits({ threadId, afterSeq: 0, limit: 1 });
  expect(first?.checkpoint).toMatchObject({ versions: {}, values: { old: bytes("old") } });
});

test("rejects an ID outside the database's encoding without failing other admissions", async () => {
  // Dropping a database from the shared server would first sync the files of every other test.
  await using stack = new AsyncDisposableStack();
  const url = new URL(stack.adopt(await startPostgres(), (server) => server.stop()).url);
  const admin = stack.adopt(postgres(url.href, { max: 1 }), (sql) => sql.end());
  await admin`CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0`;
  url.pathname = "latin";
  const saver = stack.use(new PostgresSaver({ url: url.href }));
  await saver.setup();
  const [latin, other] = await Promise.allSettled(["é", "語"].map((threadId) => admitRun(saver, { threadId })));
  expect(latin).toMatchObject({ value: { spec: { threadId: "é" } } });
  expect(other).toMatchObject({ reason: { code: "InvalidArgument", message: expect.stringContaining("UTF8") } });
});
