import { Client } from "@langchain/langgraph-sdk";
import { Auth } from "@langchain/langgraph-sdk/auth";
import postgres from "postgres";
import { ClusterConfig, langGraphFetch } from "../../adapters/cluster/mod.ts";
import { PostgresSaver } from "../../adapters/postgres/mod.ts";
import type { Row } from "../e2e/harness/report.ts";
import type { BenchCluster } from "./bench-cluster.ts";

const samples = 3;
const auth = new Auth()
  .authenticate(({ headers }) => ({ identity: headers.get("x-user")!, permissions: [] }))
  .on("threads:search", ({ user }) => user.identity === "admin" || { members: { $contains: user.identity } });

/** Lists threads through the LangGraph API. One user has the oldest 20 and another every tenth. The threads have no state. */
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

  for (const [user, count, stepMs] of [
    ["small", 20, 0],
    ["large", threads / 10, 9],
    ["other", threads * 0.9, 1],
  ] as const) {
    const { thread_id } = await as(user).create({ metadata: { members: [user] } });
    await copyThread(cluster.store.url, thread_id, Math.round(count) - 1, stepMs);
  }
  for (const user of ["new", "small", "large", "admin"]) {
    const requests = {
      newest: async () => (await as(user).search({ limit: 20 })).length,
      "last updated": async () => (await as(user).search({ limit: 20, sortBy: "updated_at" })).length,
      count: () => as(user).count(),
    };
    for (const [request, send] of Object.entries(requests)) yield { user, request, ...(await measure(cluster, send)) };
  }
}

/** Takes the minimum of several samples, because background queries are counted too. */
async function measure({ counter }: BenchCluster, send: () => Promise<number>): Promise<Row> {
  const best = { threads: "", queries: Number.POSITIVE_INFINITY, ms: Number.POSITIVE_INFINITY };
  for (let sample = 0; sample < samples; sample++) {
    const [queries, startMs] = [counter.requests, performance.now()];
    best.threads = await send().then(String, ({ status }) => `HTTP ${status}`);
    best.queries = Math.min(best.queries, counter.requests - queries);
    best.ms = Math.min(best.ms, performance.now() - startMs);
  }
  return best;
}

/** The copies are indexed as `stepMs` apart. */
async function copyThread(url: string, threadId: string, copies: number, stepMs: number): Promise<void> {
  const sql = postgres(url, { max: 1 });
  await sql`INSERT INTO agentmatic.documents (key, version, value, created_ms, terms)
    SELECT 'thread/' || gen_random_uuid(), version, value, created_ms + n * ${stepMs}, ('~' || created_ms + n * ${stepMs}) || terms[2:]
    FROM agentmatic.documents, generate_series(1, ${copies}::integer) n WHERE key = ${`thread/${threadId}`}`;
  await sql`VACUUM ANALYZE agentmatic.documents`;
  await sql.end();
}
