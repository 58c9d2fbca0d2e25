/** `node bench/streams.ts [SUBSCRIPTIONS]`: reloads at another replica, and idle subscriptions, over sockets and Postgres. */
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { tmpdir } from "node:os";
import process from "node:process";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { ClusterConfig, langGraphFetch, serveRuns } from "../adapters/cluster/mod.ts";
import { serveWorker } from "../adapters/node/mod.ts";
import { PostgresSaver } from "../adapters/postgres/mod.ts";
import { CompiledGraph, MessagesAnnotation, START, StateGraph } from "../src/mod.ts";
import { chatHandler } from "../src/sdk/ai-sdk/mod.ts";
import { MeteringProxy } from "./e2e/harness/metering-proxy.ts";
import { markdownTable, percentile, type Row } from "./e2e/harness/report.ts";
import { runConcurrently } from "./e2e/harness/run-concurrently.ts";
import { startStore } from "./e2e/harness/stores.ts";

type Send = (path: string, body?: object) => Promise<IncomingMessage>;

const subscriptions = Number(process.argv[2] ?? 5_000);
const reloads = 10;
const windowMs = 15_000;
const words = Array.from({ length: 200 }, (_, index) => `word${index} `);
let reloaded = Promise.withResolvers<void>();

const graph = new StateGraph(MessagesAnnotation)
  .addNode("answer", async (_state, { streamMessage, taskId: id }) => {
    for (const delta of words) streamMessage({ type: "text-delta", id, delta });
    await reloaded.promise;
    return { messages: [{ id, role: "assistant", content: words.join("") }] };
  })
  .addEdge(START, "answer")
  .compile({ name: "chat" });

const cleanup = new AsyncDisposableStack();
const { url } = await startStore("postgres", tmpdir(), cleanup);
const meter = new MeteringProxy();
const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store: new PostgresSaver({ url }) });
const [first, second] = [await startReplica(url), await startReplica(await meter.intercept(url))];

const run = { assistant_id: "chat", input: { messages: [{ role: "user", content: "Hi" }] }, if_not_exists: "create" };
const channels = ["values", "checkpoints", "messages", "lifecycle"];
/** Each starts an answer at the first replica, and returns the requests of a page that reloads at the second. */
const clients: Record<string, (id: string) => Promise<() => Promise<IncomingMessage>>> = {
  async useChat(id) {
    await readWords(await first("/chat", { id, message: { id, role: "user", parts: [{ type: "text", text: "Hi" }] } }));
    return () => reload(`/chat/${id}/messages`, `/chat/${id}/stream`);
  },
  async "useStream v1"(id) {
    const thread = `/langgraph/threads/${id}`;
    const response = await first(`${thread}/runs/stream`, { ...run, stream_mode: ["messages-tuple", "values"] });
    await readWords(response);
    return () => reload(`${thread}/state`, `/langgraph${response.headers["content-location"]}/stream`);
  },
  async "useStream v2"(id) {
    const thread = `/langgraph/threads/${id}`;
    await text(await first(`${thread}/commands`, { id: 1, method: "run.start", params: run }));
    await readWords(await first(`${thread}/stream/events`, { channels, depth: 1 }));
    return () => reload(`${thread}/state`, `${thread}/stream/events`, { channels, depth: 1 });
  },
};

try {
  const rows: Row[] = [];
  for (const client of Object.keys(clients)) rows.push(await measureReloads(client));
  console.log(`${markdownTable(rows)}\n`);
  console.log(markdownTable([await measureIdle(0), await measureIdle(subscriptions)]));
} finally {
  await cleanup.disposeAsync();
}
process.exit(0);

async function measureReloads(client: string): Promise<Row> {
  const timesMs = await runConcurrently(reloads, 1, async () => {
    reloaded = Promise.withResolvers();
    const reloadPage = await clients[client]!(crypto.randomUUID());
    const startMs = performance.now();
    await readWords(await reloadPage());
    reloaded.resolve();
    return performance.now() - startMs;
  });
  return { client, "median reload ms": percentile(timesMs, 50), "slowest ms": percentile(timesMs, 100) };
}

async function measureIdle(count: number): Promise<Row> {
  const streams = await runConcurrently(count, 16, async () =>
    (await second(`/langgraph/threads/${crypto.randomUUID()}/stream/events`, { channels })).resume(),
  );
  await sleep(windowMs / 2);
  const [queriesBefore, startMs] = [meter.requests, performance.now()];
  await sleep(windowMs);
  return {
    "open subscriptions": streams.filter(({ closed }) => !closed).length,
    "queries per second": ((meter.requests - queriesBefore) * 1_000) / (performance.now() - startMs),
  };
}

async function reload(statePath: string, streamPath: string, body?: object): Promise<IncomingMessage> {
  await text(await second(statePath));
  return await second(streamPath, body);
}

/** Disconnects once the first and the last word have arrived. */
async function readWords(response: IncomingMessage): Promise<void> {
  let received = "";
  for await (const bytes of response) {
    received += bytes;
    if (received.includes(words[0]!) && received.includes(words.at(-1)!)) return;
  }
  throw new Error(`The stream ended without the answer: ${received}`);
}

async function startReplica(storeUrl: string): Promise<Send> {
  const checkpointer = new PostgresSaver({ url: storeUrl });
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [`127.0.0.1:${worker.address.port}`] });
  const coordinator = cluster.coordinator(checkpointer);
  const mounts = {
    "/langgraph": langGraphFetch(coordinator, { access: "open", graphs: [graph], basePath: "/langgraph" }),
    "/chat": chatHandler(new CompiledGraph(graph.plan, { checkpointer, cluster }), { authorize: () => true }),
  };
  const limits = { clientConnectionsMax: subscriptions + 100 };
  const { address } = await serveRuns({ listen: "127.0.0.1:0", coordinator, mounts, limits });
  return async (path, body) => {
    const options = {
      ...address,
      path,
      method: body ? "POST" : "GET",
      headers: { "content-type": "application/json" },
    };
    const [response] = (await once(request(options).end(JSON.stringify(body)), "response")) as [IncomingMessage];
    if (response.statusCode !== 200) throw new Error(`${path} responded with ${await text(response)}`);
    return response;
  };
}
