/** `submit` inside the application's own Postgres transaction. */
import postgres from "postgres";
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { type AppOptions, createApp } from "../../../adapters/app/mod.ts";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { MemorySaver, workflow } from "../../../src/mod.ts";
import { connectGraph } from "../../../src/sdk/agent/remote/mod.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { errorWith, invalidField } from "../../support/error-matchers.ts";
import { startPgBouncer } from "../../support/postgres/pgbouncer.ts";
import { createDatabase } from "../../support/postgres.ts";
import { replayable } from "../../support/seed.ts";

const region = "eu-west-1";
const echo = workflow("echo", (input: string, ctx) => ({ input, user: ctx.user, regions: ctx.residency?.regions }));
let url: string;
let sql: postgres.Sql;

beforeAll(async () => {
  url = await createDatabase();
  sql = postgres(url, { onnotice() {} });
});
afterAll(() => sql.end());

async function start(
  options: Partial<AppOptions> = {},
  wrap = (saver: PostgresSaver): AppOptions["store"] => saver,
  schema = "agentmatic",
) {
  const saver = new PostgresSaver({ url, region, schema, connections: 4 });
  const base = { name: crypto.randomUUID(), store: wrap(saver), region, takeoverMs: 600_000, logger: { log() {} } };
  const app = createApp({ ...base, ...options, graphs: { echo } });
  onTestFinished(() => app.close({ drainMs: 0 }).finally(() => saver.close()));
  await app.start();
  return app;
}

const within = (tx: postgres.TransactionSql) => ({ transaction: (text: string) => tx.unsafe(text) });
const rollBack = () => Promise.reject(new Error("rolled back"));

describe("a run that is submitted in a transaction", () => {
  it("starts at the commit, encrypted and with its owner and residency, and never after a rollback", async () => {
    const keys = KeyRing.parse(`k1:${Buffer.alloc(32, 7).toString("base64")}`);
    const { graphs } = await start({}, (saver) => encrypted(saver, { keys }), "encrypted");
    const submit = (tx: postgres.TransactionSql, id: string, input = "secret") =>
      graphs.echo.submit(input, {
        tenant: "acme",
        user: "mia",
        residency: [region],
        runId: `acme/${id}`,
        ...within(tx),
      });
    await expect(sql.begin((tx) => submit(tx, "lost").then(rollBack))).rejects.toThrow("rolled back");
    await sql.begin(async (tx) => {
      await tx.savepoint((inner) => submit(inner, "undone").then(rollBack)).catch(() => undefined);
      await expect((await submit(tx, "kept")).get()).rejects.toEqual(errorWith("NotFound"));
      await submit(tx, "kept");
    });
    const run = graphs.echo.run("acme/kept", { tenant: "acme", user: "mia" });
    expect(await run.result()).toEqual({ input: "secret", user: "mia", regions: [region] });
    await sql.begin((tx) => submit(tx, "kept").then(() => undefined));
    await expect(sql.begin((tx) => submit(tx, "kept", "other"))).rejects.toEqual(errorWith("AlreadyExists"));
    const stored =
      await sql`select run_id, position('secret' in input) as at from encrypted.specs where run_id like 'acme/%'`;
    expect([...stored]).toEqual([{ run_id: "acme/kept", at: 0 }]);
  });

  it.each(["on", "off"])("keeps every value as data, with standard_conforming_strings %s", (setting) =>
    replayable(async (random) => {
      const { graphs, runs } = await start();
      const parts = [
        "'",
        "''",
        '"',
        "\\",
        "\\'",
        "$$",
        "$1",
        "$&",
        "?",
        "{",
        "}",
        ",",
        "NULL",
        "--",
        "/*",
        ";",
        "é",
        "😀",
      ];
      const text = () => Array.from({ length: 8 }, () => parts[Math.floor(random() * parts.length)]).join("");
      const jobs = Array.from({ length: 20 }, (_, n) => ({
        input: `${text()}\u0000`,
        options: { runId: `${setting}${n}${text()}`, user: text(), metadata: { [text()]: text() } },
      }));
      await sql.begin(async (tx) => {
        await tx.unsafe(`set local standard_conforming_strings = ${setting}`);
        const transaction = (statement: string) => {
          expect(statement).not.toMatch(/[?\\]|\$\d|[^\n -~]/);
          return tx.unsafe(statement);
        };
        for (const { input, options } of jobs) await graphs.echo.submit(input, { ...options, transaction });
      });
      for (const { input, options } of jobs) {
        expect(await graphs.echo.run(options.runId).result()).toMatchObject({ input, user: options.user });
        expect((await runs.get(options.runId)).metadata).toEqual(options.metadata);
      }
    }),
  );

  it("has one query ID whatever its values, so pg_stat_statements keeps none of them", async () => {
    const { graphs } = await start();
    const queryIds: unknown[] = [];
    await sql.begin(async (tx) => {
      await tx`set local compute_query_id = on`;
      const transaction = async (text: string) => {
        const [row] = await tx.unsafe(`explain (analyze, verbose, format json) ${text}`);
        queryIds.push(row!["QUERY PLAN"][0]["Query Identifier"]);
      };
      for (const user of ["mia", "benjamin"]) await graphs.echo.submit(`to ${user}`, { user, transaction });
    });
    expect(queryIds).toEqual([expect.any(Number), queryIds[0]]);
  });

  it("is refused if another run keeps the thread of its ID busy", async () => {
    const { graphs } = await start();
    await sql`insert into agentmatic.threads (thread_id, epoch, holder_nonce, seq, active_run, waiting, tickets, touched_at_ms, touched_hour)
      values ('busy', 0, '', 0, 'other', 0, 1, 0, 0)`;
    const submitting = sql.begin((tx) => graphs.echo.submit("x", { runId: "busy", ...within(tx) }));
    await expect(submitting).rejects.toEqual(errorWith("AlreadyExists"));
    expect(await sql`select from agentmatic.specs where run_id = 'busy'`).toHaveLength(0);
  });

  it("is adopted by another replica if its caller dies after the commit", async () => {
    const caller = await start();
    await sql.begin(async (tx) => {
      await caller.graphs.echo.submit("orphan", { runId: "orphan", ...within(tx) });
      await caller.close({ drainMs: 0 });
    });
    await start({ takeoverMs: 300 });
    const isDone = async () =>
      (await sql`select from agentmatic.runs where run_id = 'orphan' and status = 'succeeded'`).count;
    await expect.poll(isDone, { timeout: 30_000 }).toBe(1);
  });

  it("counts against the queue before its commit", async () => {
    const { graphs } = await start({ queue: { max: 3 } });
    const submitting = sql.begin(async (tx) => {
      for (let n = 0; n < 4; n++) await graphs.echo.submit("many", within(tx));
    });
    await expect(submitting).rejects.toEqual(errorWith("ResourceExhausted"));
  });

  it("fails its transaction instead of being dropped", async () => {
    const { graphs } = await start();
    const twice = sql.begin(async (tx) => {
      for (const input of ["one", "two"]) await graphs.echo.submit(input, { runId: "twice", ...within(tx) });
    });
    await expect(twice).rejects.toEqual(errorWith("AlreadyExists"));
    const otherUrl = await createDatabase();
    const [otherStore, otherSql] = [new PostgresSaver({ url: otherUrl }), postgres(otherUrl)];
    onTestFinished(async () => void (await Promise.all([otherStore.close(), otherSql.end()])));
    await otherStore.setup();
    await expect(otherSql.begin((tx) => graphs.echo.submit("x", within(tx)))).rejects.toThrow(/not in the database/);
  });

  it("gives the loser of a race for its ID the run or AlreadyExists", async () => {
    const { graphs } = await start();
    for (const [runId, input] of Object.entries({ same: "first", other: "second" })) {
      let losing: Promise<unknown> | undefined;
      await sql.begin(async (tx) => {
        await graphs.echo.submit("first", { runId, ...within(tx) });
        const submitting = sql.begin((other) =>
          graphs.echo.submit(input, { runId, ...within(other) }).then(() => "stored"),
        );
        losing = submitting.catch((thrown: unknown) => thrown);
        await expect.poll(async () => (await sql`select from pg_locks where not granted`).count).toBeGreaterThan(0);
      });
      expect(await losing).toEqual(runId === "same" ? "stored" : errorWith("AlreadyExists"));
      expect(await graphs.echo.run(runId).result()).toMatchObject({ input: "first" });
    }
  });

  it("recognizes a repeated submission by its input, owner and start, also after a key rotation", async () => {
    const [old, next] = ["k1", "k2"].map((id, n) => `${id}:${Buffer.alloc(32, n).toString("base64")}`);
    const open = (keys: string) => start({}, (saver) => encrypted(saver, { keys: KeyRing.parse(keys) }), "rotated");
    const options = { runId: "repeated", user: "mia", delayMs: 60_000 };
    const before = await open(old!);
    await before.graphs.echo.submit("x", options);
    await before.close({ drainMs: 0 });
    const { graphs } = await open(`${next},${old}`);
    const repeat = (changed: object) =>
      sql.begin((tx) => graphs.echo.submit("x", { ...options, ...changed, ...within(tx) }).then(() => undefined));
    await repeat({});
    for (const changed of [{ user: "ben" }, { delayMs: 5 }])
      await expect(repeat(changed)).rejects.toEqual(errorWith("AlreadyExists"));
  });

  it("keeps its key's order, and leaves nothing in the line after a rollback", async () => {
    const url = await createDatabase();
    const client = postgres(url);
    const applied: number[] = [];
    const apply = workflow({ name: "apply", key: () => "k" }, (n: number, ctx) =>
      ctx.task("apply", () => applied.push(n)),
    );
    await using app = createApp({ graphs: { apply }, store: url });
    await app.start();
    const undone = client.begin((tx) =>
      app.graphs.apply.submit(0, within(tx)).then(() => Promise.reject(new Error("planned"))),
    );
    await expect(undone).rejects.toThrow("planned");
    await client.begin(async (tx) => {
      for (const n of [1, 2, 3, 4]) await app.graphs.apply.submit(n, within(tx));
    });
    await (await app.graphs.apply.submit(5)).result();
    expect(applied).toEqual([1, 2, 3, 4, 5]);
    await client.end();
  });

  it("needs no second connection behind a pooler", async () => {
    await using pooler = await startPgBouncer(await createDatabase(), { default_pool_size: 1 });
    const client = postgres(pooler.url, { prepare: false, fetch_types: false });
    const limited = workflow({ name: "limited", concurrency: { limit: 1 } }, (input: string) => input);
    const keyed = workflow({ name: "keyed", key: (input: string) => input, debounceMs: 10 }, (input: string) => input);
    const throttle = { limit: 1, perMs: 1_000, maxWaiting: 0 };
    const strict = workflow({ name: "strictly-throttled", throttle }, (input: string) => input);
    const ended = new Set<string>();
    await using saver = new PostgresSaver({ url: pooler.url, region });
    await using app = createApp({
      graphs: { echo, limited, keyed, strict },
      store: encrypted(saver, { keys: KeyRing.parse(`k1:${Buffer.alloc(32, 7).toString("base64")}`) }),
      region,
      onRunEnd: ({ runId }) => void ended.add(runId),
      logger: { log() {} },
    });
    await app.start();
    const { graphs } = app;
    // The transaction holds the pooler's only connection, so a submission that used another would never return.
    const runs = await client.begin(async (tx) => {
      for (const whenBusy of ["reject", "join"] as const)
        await expect(graphs.keyed.submit("x", { whenBusy, ...within(tx) })).rejects.toEqual(
          invalidField("transaction"),
        );
      await expect(graphs.strict.submit("x", within(tx))).rejects.toEqual(invalidField("transaction"));
      const inRegion = { runId: "eu", user: "mia", residency: [region], ...within(tx) };
      await graphs.echo.submit("x", inRegion);
      return [
        await graphs.echo.submit("x", inRegion),
        await graphs.echo.submit("x", { delayMs: 10, ...within(tx) }),
        await graphs.limited.submit("x", within(tx)),
        await graphs.keyed.submit("x", within(tx)),
      ];
    });
    const documents = await client`select key from agentmatic.documents where key in ('residency/eu', 'evidence/eu')`;
    expect(documents).toHaveLength(2);
    await client.end();
    expect(await Promise.all(runs.map((run) => run.result()))).toMatchObject([
      { regions: [region] },
      { input: "x" },
      "x",
      "x",
    ]);
    await expect.poll(() => ended.size, { timeout: 30_000 }).toBe(runs.length);
  });

  it("is refused where it could not keep that promise", async () => {
    const app = await start();
    const transaction = (text: string) => sql.unsafe(text);
    for (const options of [{ transaction, threadId: "t" }, { transaction: sql.begin.length }, { transaction() {} }])
      await expect(app.graphs.echo.submit("x", options as never)).rejects.toEqual(invalidField("transaction"));
    const inMemory = await start({ store: new MemorySaver() });
    const handler = inMemory.handler({ access: "open" });
    const fetch = (target: string | URL | Request, init?: RequestInit) => handler(new Request(target, init));
    const others = [inMemory.graphs.echo, await connectGraph<typeof echo>("echo", { url: "http://localhost", fetch })];
    for (const graph of others)
      await expect(graph.submit("x", { transaction })).rejects.toEqual(errorWith("Unsupported"));
    const local = workflow({ name: "local", checkpointer: new MemorySaver() }, (input: string) => input);
    await expect(local.submit("x", { transaction })).rejects.toEqual(
      errorWith("FailedPrecondition", { reason: "needs-app" }),
    );
  });
});
