import { Client } from "@langchain/langgraph-sdk";
import { Auth } from "@langchain/langgraph-sdk/auth";
import postgres from "postgres";
import { ClusterConfig, langGraphFetch } from "../../adapters/cluster/mod.ts";
import { PostgresSaver } from "../../adapters/postgres/mod.ts";
import { Annotation, START, StateGraph } from "../../src/mod.ts";
import { cpuTimeMs } from "../e2e/harness/process-stats.ts";
import type { Row } from "../e2e/harness/report.ts";
import type { BenchCluster } from "./bench-cluster.ts";
import { copyThread } from "./copy-thread.ts";

const samples = 3;
const auth = new Auth()
  .authenticate(({ headers }) => ({ identity: headers.get("x-user")!, permissions: [] }))
  .on("threads:search", ({ user }) => user.identity === "admin" || { members: { $contains: user.identity } });

const builder = new StateGraph({ text: Annotation<string>(), asks: Annotation<boolean>() })
  .addNode("answer", ({ asks }, ctx) => (asks ? { text: String(ctx.interrupt("Continue?")) } : {}))
  .addEdge(START, "answer");

/**
 * Lists threads with their state through the LangGraph API. One user has the oldest 20 and another every tenth. Every
 * hundredth thread is interrupted.
 */
export async function* search(cluster: BenchCluster, threads = 1_000_000): AsyncGenerator<Row> {
  await using saver = new PostgresSaver({ url: await cluster.counter.intercept(cluster.store.url) });
  await using config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [(await cluster.addWorker(1)).address],
  });
  const handler = langGraphFetch(config.coordinator(saver), { graphs: [], basePath: "/api", auth });
  const callerOptions = { fetch: (url: string, init: RequestInit) => handler(new Request(url, init)), maxRetries: 0 };
  const as = (user: string) =>
    new Client({ apiUrl: "http://localhost/api", apiKey: null, defaultHeaders: { "x-user": user }, callerOptions })
      .threads;

  const graph = builder.compile({ checkpointer: saver });
  const sql = postgres(cluster.store.url, { max: 1 });
  for (const [user, count, stepMs] of [
    ["small", 20, 0],
    ["asked", threads * 0.01, 89],
    ["large", threads * 0.1, 9],
    ["other", threads * 0.89, 1],
  ] as const) {
    const { thread_id: threadId } = await as(user).create({ metadata: { members: [user] } });
    await graph.invoke(
      { text: "x".repeat(100), asks: user === "asked" },
      { threadId, runId: threadId, durability: "exit" },
    );
    await copyThread(sql, threadId, Math.round(count) - 1, stepMs);
  }
  await sql`VACUUM ANALYZE`.finally(() => sql.end());

  for (const user of ["small", "large", "admin"]) {
    for (const sortBy of ["created_at", "updated_at", "thread_id", "status"] as const) {
      for (const sortOrder of ["desc", "asc"] as const) {
        const countStates = async () =>
          (await as(user).search<{ text?: string }>({ limit: 20, sortBy, sortOrder })).filter(
            ({ values }) => values.text,
          ).length;
        yield { user, request: `${sortBy} ${sortOrder}`, ...(await measure(cluster, countStates)) };
      }
    }
    yield { user, request: "count", ...(await measure(cluster, () => as(user).count())) };
  }
}

/** Takes the minimum of several samples, because background queries are counted too. */
async function measure({ counter, store }: BenchCluster, send: () => Promise<number>): Promise<Row> {
  const best = { threads: "", queries: Number.POSITIVE_INFINITY, ms: Number.POSITIVE_INFINITY };
  const cpuBeforeMs = cpuTimeMs(store.pid!);
  for (let sample = 0; sample < samples; sample++) {
    const [queries, startMs] = [counter.requests, performance.now()];
    best.threads = await send().then(String, ({ status }) => `HTTP ${status}`);
    best.queries = Math.min(best.queries, counter.requests - queries);
    best.ms = Math.min(best.ms, performance.now() - startMs);
  }
  return { ...best, "mean Postgres CPU ms": (cpuTimeMs(store.pid!) - cpuBeforeMs) / samples };
}
