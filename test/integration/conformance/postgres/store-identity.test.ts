// How a Postgres store is located and identified, and the errors for a mismatch.
import postgres from "postgres";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { storeFormat as format } from "../../../../src/storage/checkpoint/store-format.ts";
import { admitAndClaim, admitRun, commitStep } from "../../../../src/testing/conformance/fixtures.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { PostgresFixture } from "./fixture.ts";

const variables = ["DATABASE_URL", "PGHOST", "PGPORT", "PGUSER", "PGPASSWORD", "PGDATABASE"];

beforeEach(() => {
  for (const name of variables) vi.stubEnv(name, undefined);
});
afterEach(() => {
  vi.unstubAllEnvs();
});

test("fromUrl reads the zone, region and schema, and passes other parameters to the driver", async () => {
  await using fixture = await PostgresFixture.open();
  const url = new URL(fixture.url);
  url.searchParams.set("agentmatic_region", "eu-west-1");
  url.searchParams.set("agentmatic_zone", "eu");
  url.searchParams.set("agentmatic_schema", fixture.schema);
  url.searchParams.set("application_name", "mine");
  const saver = PostgresSaver.fromUrl(url.href);
  try {
    await saver.setup();
    expect(await saver.identity()).toMatchObject({ zone: "eu", region: "eu-west-1", format });
    const [row] = await fixture.admin`SELECT count(*)::int AS n FROM pg_stat_activity WHERE application_name = 'mine'`;
    expect(row?.n).toBeGreaterThan(0);
    await admitRun(saver, { threadId: "eu::t", runId: "eu::r" });
    await expect(admitRun(saver, { threadId: "us::t", runId: "us::r" })).rejects.toMatchObject({
      code: "ResidencyViolation",
    });
  } finally {
    await saver.close();
  }
});

test("fromEnv reads DATABASE_URL or the PG* variables, connects lazily and names invalid variables", async () => {
  await using fixture = await PostgresFixture.open();
  expect(() => PostgresSaver.fromEnv()).toThrow(invalidField("DATABASE_URL", "PGHOST", "PGDATABASE", "PGUSER"));
  vi.stubEnv("DATABASE_URL", "mysql://somewhere/else");
  expect(() => PostgresSaver.fromEnv()).toThrow(invalidField("DATABASE_URL", "postgres://"));
  vi.stubEnv("DATABASE_URL", `postgres://${refusingAddress}/unused`);
  await PostgresSaver.fromEnv().close();
  const { hostname, port, username, password, pathname } = new URL(fixture.url);
  vi.stubEnv("DATABASE_URL", undefined);
  vi.stubEnv("PGHOST", hostname);
  vi.stubEnv("PGPORT", "here");
  expect(() => PostgresSaver.fromEnv()).toThrow(errorWith("InvalidArgument", { field: "PGPORT" }));
  vi.stubEnv("PGPORT", port);
  vi.stubEnv("PGUSER", username);
  vi.stubEnv("PGPASSWORD", password);
  vi.stubEnv("PGDATABASE", pathname.slice(1));
  const saver = PostgresSaver.fromEnv({ schema: fixture.schema });
  await saver.setup();
  expect((await fixture.query("SELECT store_id FROM $.meta"))[0]?.store_id).toBe((await saver.identity()).id);
  await saver.close();
});

test("rejects invalid options by name without leaking the password", async () => {
  const captureErrorText = (make: () => unknown): string => {
    try {
      make();
    } catch (error) {
      expect(error).toMatchObject({ code: "InvalidArgument" });
      return String(error) + JSON.stringify(error) + String((error as Error).cause);
    }
    throw new Error("Expected the options to be rejected");
  };
  const secret = "hunter2secret";
  for (const url of [
    `postgres://u:${secret}@host:port/db`,
    `postgres://u:${secret}@one:5432,two:port/db`,
    `postgres://u:${secret}@[/db`,
    `http://u:${secret}@host/db`,
    `postgres://u:${secret}@host/db?agentmatic_colour=red`,
    `postgres://u:${secret}@host/db?application_name=%zz`,
  ]) {
    expect(
      captureErrorText(() => PostgresSaver.fromUrl(url)),
      url,
    ).not.toContain(secret);
  }
  const url = "postgres://localhost/db";
  expect(() => new PostgresSaver({ url, schema: "Robert'); DROP" })).toThrow(
    errorWith("InvalidArgument", { field: "schema" }),
  );
  expect(() => new PostgresSaver({ url, schema: "pg_mine" })).toThrow(
    errorWith("InvalidArgument", { field: "schema" }),
  );
  expect(() => new PostgresSaver({ url, zone: "EU!" })).toThrow(errorWith("InvalidArgument", { field: "zone" }));
  expect(() => new PostgresSaver({ url, region: "a'b" })).toThrow(errorWith("InvalidArgument", { field: "region" }));
  expect(() => new PostgresSaver({ url, connections: 0 })).toThrow(
    errorWith("InvalidArgument", { field: "connections" }),
  );
  expect(() => new PostgresSaver({ url, commitConcurrency: 1.5 })).toThrow(
    errorWith("InvalidArgument", { field: "commitConcurrency" }),
  );
  expect(() => new PostgresSaver({ url, statementTimeoutMs: -1 })).toThrow(
    errorWith("InvalidArgument", { field: "statementTimeoutMs" }),
  );
});

test("reports a missing database, schema or table without exposing the query or its parameters", async () => {
  await using fixture = await PostgresFixture.open();
  const missing = new URL(fixture.url);
  missing.pathname = "/no_such_database";
  const nowhere = new PostgresSaver({ url: missing.href });
  await expect(nowhere.setup()).rejects.toMatchObject({ code: "FailedPrecondition" });
  await nowhere.close();
  const bare = new PostgresSaver({ url: fixture.url, schema: fixture.schema });
  await expect(bare.identity()).rejects.toThrow(errorWith("FailedPrecondition", { reason: "not-set-up" }));
  await expect(admitRun(bare)).rejects.toMatchObject({ code: "FailedPrecondition" });
  expect(await bare.commit([]).catch((error: { code: string }) => error.code)).toBe("FailedPrecondition");
  await bare.setup();
  const record = await admitRun(bare);
  await fixture.query("DROP TABLE $.specs");
  const error = await bare.getRun(record.spec.runId).catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ code: "FailedPrecondition", details: { sqlstate: "42P01" } });
  const causeKeys = Reflect.ownKeys((error as Error).cause as object);
  expect(causeKeys).not.toContain("parameters");
  expect(causeKeys).not.toContain("query");
  await bare.close();
});

test("rejects a store with a different zone or region, or a newer format", async () => {
  await using fixture = await PostgresFixture.open();
  await fixture.saver({ zone: "eu", region: "eu-west-1" });
  const location = { url: fixture.url, schema: fixture.schema };
  for (const [options, details] of [
    [{ zone: "us" }, { field: "zone", stored: "eu", given: "us" }],
    [{ zone: "" }, { field: "zone", stored: "eu", given: "" }],
    [{ region: "us-east-1" }, { field: "region", stored: "eu-west-1", given: "us-east-1" }],
  ] as const) {
    const other = new PostgresSaver({ ...location, ...options });
    for (const call of [() => other.setup(), () => other.identity(), () => other.head("eu::t")]) {
      await expect(call()).rejects.toThrow(errorWith("FailedPrecondition", details));
    }
    await other.close();
  }
  const plain = await fixture.saver();
  expect(await plain.identity()).toMatchObject({ zone: "eu", region: "eu-west-1" });
  await fixture.query(`UPDATE $.meta SET format = ${format + 1}`);
  const older = new PostgresSaver(location);
  await expect(older.setup()).rejects.toThrow(
    errorWith("FailedPrecondition", { reason: "newer-format", format: format + 1 }),
  );
  await expect(older.identity()).rejects.toMatchObject({ code: "FailedPrecondition" });
  expect(await fixture.query("SELECT format FROM $.meta")).toEqual([{ format: format + 1 }]);
  await older.close();
});

test("rejects a server with synchronous_commit off", async () => {
  await using fixture = await PostgresFixture.open();
  const url = new URL(fixture.url);
  url.searchParams.set("synchronous_commit", "off");
  const saver = new PostgresSaver({ url: url.href, schema: fixture.schema });
  await expect(saver.setup()).rejects.toThrow(errorWith("FailedPrecondition", { setting: "synchronous_commit" }));
  await saver.close();
});

test("needs only table privileges once the store is set up", async () => {
  await using fixture = await PostgresFixture.open();
  await fixture.saver();
  const role = `worker_${fixture.schema}`;
  await fixture.query(`CREATE ROLE ${role} LOGIN PASSWORD 'worker'`);
  await fixture.query(`GRANT USAGE ON SCHEMA "${fixture.schema}" TO ${role};
    GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA "${fixture.schema}" TO ${role};
    GRANT USAGE ON ALL SEQUENCES IN SCHEMA "${fixture.schema}" TO ${role}`);
  const url = new URL(fixture.url);
  url.username = role;
  url.password = "worker";
  const saver = await fixture.saver({ url: url.href });
  const held = await admitAndClaim(saver);
  await commitStep(saver, held);
  await saver.beat("member");
  expect((await saver.get(held.threadId, ""))?.checkpoint.seq).toBe(1);
  await saver.close();
  await fixture.query(`DROP OWNED BY ${role}; DROP ROLE ${role}`);
});

test.each([true, false])("leaves a user-supplied pool open (shareConnections: %s)", async (shareConnections) => {
  await using fixture = await PostgresFixture.open();
  const sql = postgres(fixture.url, {
    max: 1,
    prepare: false,
    transform: postgres.camel,
    connection: { application_name: fixture.schema },
  });
  await sql`SELECT`;
  const saver = await fixture.saver({ sql, shareConnections, connections: 2, prepare: false });
  const held = await admitAndClaim(saver);
  await commitStep(saver, held);
  expect((await saver.get(held.threadId, ""))?.checkpoint.seq).toBe(1);
  const sessions = await fixture.admin`SELECT FROM pg_stat_activity WHERE application_name = ${fixture.schema}`;
  expect(sessions.length).toBe(shareConnections ? 1 : 2);
  await saver.close();
  await expect(saver.head(held.threadId)).rejects.toMatchObject({ code: "Unavailable" });
  expect((await sql`SELECT 1 AS one`)[0]?.one).toBe(1);
  await sql.end();
});

test("evicts the member with the oldest heartbeat at the member limit", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  await fixture.query("INSERT INTO $.members SELECT 'm' || g, 1, nextval('$.turns') FROM generate_series(1, 1000) g");
  expect(await saver.beat("m1")).toBe(2);
  expect(await saver.members()).toHaveLength(1_000);
  expect(await saver.beat("new")).toBe(1);
  const ids = (await saver.members()).map(({ id }) => id);
  expect(ids).toHaveLength(1_000);
  expect(ids).toContain("m1");
  expect(ids).not.toContain("m2");
});

test("accepts a zombie's commit with unsafeWithoutFence", async () => {
  await using fixture = await PostgresFixture.open();
  const fenced = await fixture.saver();
  const saver = await fixture.saver({ unsafeWithoutFence: true });
  const held = await admitAndClaim(fenced);
  await commitStep(fenced, held);
  const zombie = { ...held, head: { commitId: null, seq: 0, checkpointId: null, runId: null } };
  await commitStep(saver, { ...zombie, fence: { ...zombie.fence, epoch: 0, nonce: "old" } }, { checkpointId: "late" });
  expect((await fenced.get(held.threadId, ""))?.checkpoint).toMatchObject({ checkpointId: "late", seq: 1 });
});
