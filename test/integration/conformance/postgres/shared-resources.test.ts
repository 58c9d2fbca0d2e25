/** Concurrent reads share statements, and processes share the server's connections. */
import { AsyncLocalStorage } from "node:async_hooks";
import postgres from "postgres";
import { expect, onTestFinished, test, vi } from "vitest";
import { ClusterConfig, langGraphFetch } from "../../../../adapters/cluster/mod.ts";
import { RetryingClient } from "../../../../adapters/postgres/connection/retrying-client.ts";
import { AgentmaticError, Annotation, type Saver, START, StateGraph } from "../../../../src/mod.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { connect } from "../../langgraph-api/test-cluster.ts";
import { contextAt, harness } from "../postgres.ts";

async function storeThreads(texts: readonly string[]): Promise<Saver> {
  const context = await harness.create();
  onTestFinished(() => context.dispose());
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("work", () => ({}))
    .addEdge(START, "work")
    .compile({ checkpointer: await context.open() });
  await Promise.all(texts.map((text, n) => graph.invoke({ text }, { threadId: `t${n}`, runId: `t${n}` })));
  return await context.open();
}

test("batched reads equal single ones, for small, cached, large, repeated and missing rows", async () => {
  const saver = await storeThreads([1, 20_000, 300_000].map((length) => "x".repeat(length)));
  const ids = ["t0", 'missing "{,}\\', "t1", "t2", "t0"];
  const findThread = async (threadId: string) =>
    (await saver.searchIndex!.threads({ threadId, terms: [], limit: 1 }))[0];
  const read = (id: string) => Promise.all([saver.get(id, ""), saver.head(id), saver.getRun(id), findThread(id)]);
  const toText = (results: unknown) =>
    JSON.stringify(results, (_, item) => (item instanceof Uint8Array ? Buffer.from(item).toString("hex") : item));
  const uncached = await Promise.all(ids.map(read));
  const single = [];
  for (const id of ids) single.push(await read(id));
  expect(single.map((results) => results.filter(Boolean).length)).toEqual([4, 0, 4, 4, 4]);
  expect(toText(uncached)).toBe(toText(single));
  expect(toText(await Promise.all(ids.map(read)))).toBe(toText(single));
});

test("a page of 20 threads with their state and delayed runs takes six statements", async () => {
  const texts = Array.from({ length: 20 }, (_, n) => `t${n}`);
  const saver = await storeThreads(texts);
  await using cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [refusingAddress] });
  const handler = langGraphFetch(cluster.coordinator(saver), { access: "open", graphs: [], basePath: "/api" });
  const { threads } = connect("http://localhost/api", (url, init) => handler(new Request(url, init))).client();
  await threads.search({ limit: 1 });
  // Background jobs run statements too, but outside the request's context.
  const request = new AsyncLocalStorage<string[]>();
  const { run } = RetryingClient.prototype;
  using _spy = vi.spyOn(RetryingClient.prototype, "run").mockImplementation(function (this: RetryingClient, ...args) {
    request.getStore()?.push(args[0]);
    return run.apply(this, args);
  });
  const statements: string[] = [];
  const page = await request.run(statements, () =>
    threads.search({ limit: 20, sortBy: "thread_id", sortOrder: "asc" }),
  );
  expect(page.map(({ values }) => values)).toEqual(texts.sort().map((text) => ({ text })));
  expect(statements).toHaveLength(6);
});

test("a search that times out is repeated with a longer timeout", async () => {
  const saver = await storeThreads(["a"]);
  const { run } = RetryingClient.prototype;
  let timeout: unknown;
  await saver.head("t0");
  using spy = vi.spyOn(RetryingClient.prototype, "run");
  spy.mockRejectedValueOnce(new AgentmaticError("Unavailable", "timeout", { details: { sqlstate: "57014" } }));
  spy.mockImplementationOnce(async function (this: RetryingClient, statement, parameters, options) {
    timeout = (await run.call(this, "SHOW statement_timeout", [], options))[0]![0];
    return await run.call(this, statement, parameters, options);
  });
  expect(await saver.searchIndex!.runs({ terms: [], limit: 5 })).toMatchObject([{ id: "t0" }]);
  expect(timeout).toBe("30s");
});

test("processes that join a large fleet stay at three connections", async () => {
  const url = await createDatabase();
  const [context, sql] = [contextAt(url), postgres(url, { max: 1 })];
  onTestFinished(() => context.dispose().finally(() => sql.end()));
  await sql`ALTER DATABASE ${sql(new URL(url).pathname.slice(1))} CONNECTION LIMIT 30`;
  const countAfterBurst = async (saver: Saver) => {
    await Promise.all(Array.from({ length: 20 }, () => saver.members()));
    return (
      await sql`SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'agentmatic'`
    ).length;
  };
  for (const expected of [6, 9]) {
    const saver = await context.open();
    await countAfterBurst(saver);
    expect(await countAfterBurst(saver)).toBe(expected);
  }
});
