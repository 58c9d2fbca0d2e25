// Runs the conformance suite through PgBouncer in transaction mode, where each statement may get a different session.
// `npm run test:integration` samples a third of the cases.
import postgres from "postgres";
import { afterAll, beforeAll, expect, test } from "vitest";
import { isConnectionError } from "../../../../adapters/postgres/connection/errors.ts";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { admitRun, bytes, requireRun } from "../../../../src/testing/conformance/fixtures.ts";
import { displayTitle, saverCases } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { type PgBouncer, startPgBouncer } from "../../../support/postgres/pgbouncer.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { sampled } from "../../../support/seed.ts";
import { contextAt } from "../postgres.ts";
import { TrafficMeter } from "./traffic-meter.ts";

const caseTimeoutMs = 120_000;

let direct: string;
let pooler: PgBouncer;

beforeAll(async () => {
  direct = await createDatabase();
  pooler = await startPgBouncer(direct);
});
afterAll(() => pooler?.[Symbol.asyncDispose]());

test.each(
  sampled(saverCases, Math.ceil(saverCases.length / 3)).map((testCase) => [displayTitle(testCase), testCase] as const),
)(
  "through PgBouncer: %s",
  async (_, testCase) => {
    await using stack = new AsyncDisposableStack();
    const context = contextAt(pooler.url, { pooler: true });
    stack.defer(() => context.dispose());
    await testCase.run(context);
  },
  caseTimeoutMs,
);

test("repeats a search that exceeds the role's timeout with a longer one", async () => {
  await using stack = new AsyncDisposableStack();
  const url = await createDatabase();
  const admin = stack.adopt(postgres(url, { max: 2, onnotice: () => {} }), (sql) => sql.end());
  const saver = stack.adopt(PostgresSaver.fromUrl(url), (opened) => opened.close());
  await saver.setup();
  await admitRun(saver);
  const holder = stack.adopt(await admin.reserve(), (session) => session.release());
  await admin`SELECT 1`;
  await admin.unsafe(`ALTER DATABASE ${new URL(url).pathname.slice(1)} SET statement_timeout = '300ms'`);
  const pooled = stack.adopt(
    PostgresSaver.fromUrl(stack.use(await startPgBouncer(url)).url, { pooler: true }),
    (opened) => opened.close(),
  );
  const search = () => pooled.searchIndex.runs({ terms: [], limit: 5 });
  await search();

  await holder.unsafe("BEGIN; LOCK TABLE agentmatic.specs");
  const hits = search();
  const outlastsTimeout = async () => {
    const blocked = await admin`SELECT 1 FROM pg_stat_activity
      WHERE datname = current_database() AND wait_event_type = 'Lock' AND now() - query_start > '1 s'`;
    return blocked.length > 0;
  };
  await Promise.race([hits, expect.poll(outlastsTimeout, { timeout: 30_000 }).toBe(true)]);
  await holder.unsafe("COMMIT");
  expect(await hits).toHaveLength(1);
});

test("a pooler flag in the URL omits the startup settings that the pooler rejects", async () => {
  const sql = postgres(direct, { max: 1, onnotice: () => {} });
  for (const parameter of ["agentmatic_pooler=true", "pgbouncer=true"]) {
    await using meter = await TrafficMeter.at(pooler.url);
    const saver = PostgresSaver.fromUrl(`${meter.url}?${parameter}`);
    await saver.setup();
    await admitRun(saver);
    await saver.close();
    for (const startup of meter.startups) expect(startup).not.toMatch(/statement_timeout|plan_cache_mode/);
  }
  const plain = PostgresSaver.fromUrl(pooler.url, { pooler: false });
  await expect(plain.setup()).rejects.toThrow(errorWith("FailedPrecondition", {}, "pooler: false"));
  await plain.close();
  // Confirms that the clients shared the pooler's few sessions.
  const [row] = await sql`SELECT count(*)::int AS n FROM pg_stat_activity
    WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'`;
  expect(row?.n).toBeLessThanOrEqual(3);
  await sql.end();
});

const sessionSettings =
  "enable_seqscan,jit,plan_cache_mode,bytea_output,array_nulls,default_transaction_isolation,statement_timeout,idle_in_transaction_session_timeout";

test.each([
  ["rejects", {}],
  ["drops", { ignore_startup_parameters: sessionSettings }],
])("a URL needs no flag if its pooler %s session settings", async (_, settings) => {
  await using own = await startPgBouncer(await createDatabase(), settings);
  await using saver = PostgresSaver.fromUrl(own.url);
  await Promise.all([saver.setup(), saver.setup(), saver.setup()]);
  const keys = Array.from({ length: 30 }, (_, n) => `cache/${n}`);
  const value = Uint8Array.of(1);
  await Promise.all(keys.map((key) => saver.putDocument({ key, version: "1", expected: null, value })));
  await admitRun(saver);
  expect(await saver.listDocuments({ prefix: "cache/", limit: 100 })).toHaveLength(keys.length);
  expect(saver.releases).toBeUndefined();
  const sql = postgres(own.url, { max: 1, prepare: false, fetch_types: false });
  expect(await sql`SELECT FROM pg_prepared_statements`).toHaveLength(0);
  await sql.end();
});

test("stores values correctly with prepared statements, whether or not the pooler tracks them", async () => {
  await using saver = new PostgresSaver({ url: pooler.url, pooler: true, prepare: true });
  await saver.setup();
  // With more concurrent calls than sessions, a statement reaches a session that has not prepared it.
  const runClient = async (index: number) => {
    for (let round = 0; round < 10; round++) {
      const put = { key: `pooled/${index}-${round}`, version: "1", expected: null, value: bytes(`value ${round}`) };
      await saver.putDocument(put);
      expect((await saver.getDocument(put.key))?.value).toEqual(put.value);
      expect((await requireRun(saver, (await admitRun(saver)).spec.runId)).spec.input).toEqual(bytes("hello"));
    }
  };
  await Promise.all(Array.from({ length: 6 }, (_, index) => runClient(index)));
});

test("reports the pooler's login failure as Unauthenticated", async () => {
  const url = Object.assign(new URL(pooler.url), { username: "nobody" }).href;
  await using saver = new PostgresSaver({ url, pooler: true });
  await expect(saver.identity()).rejects.toMatchObject({ code: "Unauthenticated" });
  // The pooler's other errors mean that the server is unreachable.
  expect(isConnectionError({ code: "08P01", severity_local: "FATAL", message: "server conn crashed?" })).toBe(true);
});
