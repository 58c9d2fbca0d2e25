// Promotes a standby that has missed the last writes, while the worker and the coordinator keep their memory.
import postgres from "postgres";
import { expect, test } from "vitest";
import { ClusterConfig } from "../../../../../adapters/cluster/mod.ts";
import { serveWorker } from "../../../../../adapters/node/mod.ts";
import { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import { entrypoint } from "../../../../../src/mod.ts";
import type { Logger } from "../../../../../src/ports.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import type { Saver } from "../../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../../src/util/override-methods.ts";
import { pauseBriefly } from "../../../../support/pause-briefly.ts";
import { until } from "../../../../support/wait.ts";
import { PostgresProxy, RestartableServer } from "../fixture.ts";

test("setup warns a role without privileges while a standby is asynchronous, or if it cannot tell", async () => {
  await using primary = await RestartableServer.start();
  await using stack = new AsyncDisposableStack();
  const sql = stack.adopt(postgres(primary.url, { max: 1 }), (client) => client.end({ timeout: 0 }));
  await sql`CREATE ROLE plain LOGIN PASSWORD 'plain'`;
  await sql`CREATE DATABASE plain OWNER plain`;
  const url = Object.assign(new URL(primary.url), { username: "plain", password: "plain", pathname: "/plain" }).href;
  const countWarnings = async (schema: string) => {
    const warnings: string[] = [];
    const logger: Logger = { log: (level, message) => void (level === "warn" && warnings.push(message)) };
    const saver = new PostgresSaver({ url, schema, ports: { ...systemPorts, logger } });
    await saver.setup().finally(() => saver.close());
    return warnings.length;
  };
  const untilStandbyIs = (state: string) =>
    until(async () => (await sql`SELECT FROM pg_stat_replication WHERE sync_state = ${state}`).length > 0, {
      what: "the standby",
    });

  expect(await countWarnings("alone")).toBe(0);
  stack.use(await primary.startStandby());
  await untilStandbyIs("async");
  expect([await countWarnings("lagging"), await countWarnings("lagging")]).toEqual([1, 0]);
  await sql`ALTER SYSTEM SET synchronous_standby_names = '*'`;
  await sql`SELECT pg_reload_conf()`;
  await untilStandbyIs("sync");
  expect(await countWarnings("safe")).toBe(0);

  const admin = stack.adopt(postgres(primary.url, { database: "plain" }), (client) => client.end({ timeout: 0 }));
  await admin`REVOKE SELECT ON pg_stat_replication FROM PUBLIC`;
  expect([await countWarnings("withheld"), await countWarnings("withheld")]).toEqual([1, 0]);
});

test("P32: after an asynchronous failover, a parent, a sleep and a finished run all end with their own results", async () => {
  await using primary = await RestartableServer.start();
  await using standby = await primary.startStandby();
  await using proxy = await PostgresProxy.to(primary.url);
  await using stack = new AsyncDisposableStack();
  const open = (url: string) =>
    stack.adopt(postgres(url, { max: 1, onnotice: () => {} }), (sql) => sql.end({ timeout: 0 }));
  const [primarySql, standbySql] = [open(primary.url), open(standby.url)];
  const [lagging, promoted] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];

  const echo = entrypoint("echo", (text: string) => text);
  const relay = entrypoint("relay", async (_: unknown, ctx) => [
    await ctx.runChild(echo, "first"),
    await ctx.runChild(echo, ctx.interrupt("order?") as string),
  ]);
  const nap = entrypoint("nap", (_: unknown, ctx) => pauseBriefly(ctx).then(() => "slept"));
  const work = entrypoint("work", () => lagging.promise.then(() => "done"));
  const [workerStore, store] = [0, 1].map(() =>
    stack.adopt(new PostgresSaver({ url: proxy.url }), (saver) => saver.close()),
  );
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [echo, relay, nap, work], store: workerStore! });
  stack.defer(() => worker.close());

  // The failover falls between a wake-up and its dispatch, and between a final commit and the read of its record.
  const heldBack = new Set<string>();
  const afterPromotion = (name: string) => heldBack.add(name) && promoted.promise;
  const delayed = overrideMethods<Saver>(store!, {
    waits: overrideMethods<Saver["waits"]>(store!.waits, {
      async wake(request) {
        await lagging.promise;
        const woken = await store!.waits.wake(request);
        if (woken.runs.some(({ record }) => record.spec.runId === "nap")) await afterPromotion("wake-up");
        return woken;
      },
    }),
    async getRun(runId) {
      if (runId === "work" && (await store!.getRun(runId))?.state.status === "succeeded")
        await afterPromotion("record");
      return await store!.getRun(runId);
    },
  });
  const config = new ClusterConfig({ topology: "coordinator-worker", workers: [`127.0.0.1:${worker.address.port}`] });
  const { runs } = stack.use(config.coordinator(delayed));
  const outputOf = async (runId: string) => (await runs.wait(runId)).output;

  await runs.submit({ graph: "relay", runId: "relay" });
  await outputOf("relay");
  for (const graph of ["nap", "work"]) await runs.submit({ graph, runId: graph });
  const result = runs.wait("work");
  await runs.wait("nap", { until: "pause" });
  await until(async () => (await runs.get("work")).status === "running", { what: "the claim" });
  const [written] = await primarySql`SELECT pg_current_wal_lsn() AS lsn`;
  const holds = async (query: postgres.PendingQuery<postgres.Row[]>) => (await query.catch(() => [])).length > 0;
  await until(() => holds(standbySql`SELECT WHERE pg_last_wal_replay_lsn() >= ${written!.lsn}::pg_lsn`), {
    what: "replication",
  });
  await standbySql`ALTER SYSTEM SET primary_conninfo = ''`;
  await standbySql`SELECT pg_reload_conf()`;
  await until(() => holds(primarySql`SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_replication)`), {
    what: "the standby to lag",
  });

  lagging.resolve();
  await runs.resume({ threadId: "relay", answer: "lost" });
  expect(await outputOf("relay")).toEqual(["first", "lost"]);
  await until(() => heldBack.size === 2, { what: "the wake-up and the final commit" });
  await primary.stop("SIGQUIT");
  await standbySql`SELECT pg_promote()`;
  proxy.target = new URL(standby.url);
  await until(() => store!.getRun("nap").catch(() => undefined), { what: "the promoted standby" });
  promoted.resolve();

  expect(await result).toMatchObject({ run: { status: "succeeded", attempt: 2 }, output: "done" });
  await runs.resume({ threadId: "relay", answer: "new" });
  expect(await outputOf("relay")).toEqual(["first", "new"]);
  // A follower would wake the run itself.
  await until(async () => (await runs.get("nap")).status === "succeeded", {
    what: "the sleep to end",
  });
}, 120_000);
