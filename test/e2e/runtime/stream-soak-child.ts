/** Serves every kind of stream many times, and prints what each leaves in the heap after garbage collection. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import process from "node:process";
import { text } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import { ClusterConfig, connectRuns, runsFetch, serveRuns } from "../../../adapters/cluster/mod.ts";
import { langGraphFetch } from "../../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { toNodeHandler } from "../../../adapters/host/server/node-handler.ts";
import { CompiledGraph, MemorySaver, MessagesAnnotation, START, StateGraph } from "../../../src/mod.ts";
import { chatHandler } from "../../../src/sdk/ai-sdk/mod.ts";

const runtime = "Bun" in globalThis ? "bun" : "Deno" in globalThis ? "deno" : "node";
const { serveWorker } = (await import(
  `../../../adapters/${runtime}/mod.ts`
)) as typeof import("../../../adapters/node/mod.ts");
const [streams, requestKib] = process.argv.slice(2).map(Number) as [number, number];
const padding = " ".repeat(requestKib * 1024);

const graph = new StateGraph(MessagesAnnotation)
  .addNode("answer", (_state, { streamMessage, taskId: id }) => {
    streamMessage({ type: "text-delta", id, delta: "Hello" });
    return { messages: [{ id, role: "assistant", content: "Hello" }] };
  })
  .addEdge(START, "answer")
  .compile({ name: "chat" });
/** Has a large state, and never ends if its input has a message. */
const bulky = new StateGraph(MessagesAnnotation)
  .addNode("answer", () => ({ messages: [{ role: "assistant", content: `Hello${padding}` }] }))
  .addNode("wait", ({ messages }) => (messages.length > 1 ? new Promise<never>(() => {}) : {}))
  .addEdge(START, "answer")
  .addEdge("answer", "wait")
  .compile({ name: "bulky" });
const store = new MemorySaver();
const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph, bulky], store });
const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [`127.0.0.1:${worker.address.port}`] });
const coordinator = cluster.coordinator(store);
const handlers = {
  langgraph: langGraphFetch(coordinator, { access: "open", graphs: [graph], basePath: "/langgraph" }),
  chat: chatHandler(new CompiledGraph(graph.plan, { checkpointer: store, cluster }), {
    authorize: () => true,
    replayFinished: true,
  }),
  runs: runsFetch(coordinator, { access: "open" }),
};
let requests: WeakRef<Request>[] = [];
const handle = async (request: Request) => {
  requests.push(new WeakRef(request));
  return await handlers[new URL(request.url).pathname.split("/")[1] as keyof typeof handlers](request);
};
const served = await serveRuns({
  listen: "127.0.0.1:0",
  coordinator,
  mounts: { "/langgraph": handle, "/chat": handle },
});
const nodeHandler = toNodeHandler(handle);
// Like Express with a body parser.
const framework = createServer(async (request, response) =>
  nodeHandler(Object.assign(request, { body: await text(request) }), response),
);
await once(framework.listen(0, "127.0.0.1"), "listening");

const input = { messages: [{ role: "user", content: "Hi" }] };
const run = {
  assistant_id: "chat",
  input,
  stream_mode: ["messages-tuple", "values"],
  if_not_exists: "create",
  padding,
};
const message = { id: "m", role: "user", parts: [{ type: "text", text: "Hi" }] };
/** Later kinds read the threads of earlier ones. A subscription has no end, so its client disconnects. */
const kinds: Record<string, (id: string) => { path: string; body?: object; isEndless?: true }> = {
  "native run": (id) => ({ path: "/runs?events=messages", body: { graph: "chat", runId: `run-${id}`, input } }),
  "native join": (id) => ({ path: `/runs/run-${id}/events?events=updates` }),
  "v1 run": (id) => ({ path: `/langgraph/threads/${id}/runs/stream`, body: run }),
  "v1 wait": (id) => ({ path: `/langgraph/threads/${id}/runs/wait`, body: run }),
  "v1 thread": (id) => ({ path: `/langgraph/threads/${id}/stream`, isEndless: true }),
  "v2 thread": (id) => ({
    path: `/langgraph/threads/${id}/stream/events`,
    body: { channels: ["values"], padding },
    isEndless: true,
  }),
  "chat send": (id) => ({ path: "/chat", body: { id: `chat-${id}`, message, padding } }),
  "chat resume": (id) => ({ path: `/chat/chat-${id}/stream` }),
};

const results: object[] = [];
for (const [host, { port }] of Object.entries({
  serveRuns: served.address,
  toNodeHandler: framework.address() as AddressInfo,
})) {
  for (const kind of Object.keys(kinds))
    await measure(host, kind, (index) => readStream(port, kind, `${host}-${index}`));
}

// These requests are small, so the responses carry the padding.
const grpc = connectRuns(`127.0.0.1:${served.address.port}`);
await grpc.submit({ graph: "bulky", runId: "finished", input: { messages: [] } });
await grpc.submit({ graph: "bulky", runId: "endless", input });
await measure("gRPC", "wait", () => grpc.wait("finished"));
await measure("gRPC", "multiplexed wait", () => grpc.wait("finished", { encoded: true }));
await measure("gRPC", "join", async () => {
  let events = 0;
  for await (const frame of grpc.join("finished", { events: ["updates"] })) if (frame.type === "event") events++;
  if (events === 0) throw new Error("The gRPC stream ended without an event.");
});
await measure("gRPC", "abandoned join", async () => {
  for await (const frame of grpc.join("endless", { events: ["updates"] })) if (frame.type === "event") return;
  throw new Error("The gRPC stream ended without an event.");
});
console.log(JSON.stringify(results));
process.exit(0);

async function measure(host: string, kind: string, read: (index: number) => Promise<unknown>): Promise<void> {
  await read(0);
  const before = await bytesInUse();
  requests = [];
  for (let index = 1; index <= streams; index++) await read(index);
  const keptKib = Math.round(((await bytesInUse()) - before) / streams / 1024);
  results.push({ host, kind, keptKib, keptRequests: requests.filter((request) => request.deref()).length });
}

async function readStream(port: number, kind: string, id: string): Promise<void> {
  const { path, body, isEndless } = kinds[kind]!(id);
  const disconnect = new AbortController();
  const response = await fetch(`http://127.0.0.1:${port}${path}`, {
    headers: { accept: "text/event-stream", "content-type": "application/json" },
    signal: disconnect.signal,
    ...(body && { method: "POST", body: JSON.stringify(body).padEnd(padding.length) }),
  });
  if (isEndless && response.ok) return disconnect.abort();
  const answer = await response.text();
  if (!answer.includes("Hello")) throw new Error(`${kind} responded with ${response.status}: ${answer}`);
}

async function bytesInUse(): Promise<number> {
  const { Bun, gc } = globalThis as { Bun?: { gc(isSync: boolean): void }; gc?: () => void };
  // Finalizers run between collections, and release further objects.
  for (let round = 0; round < 3; round++) {
    await pause(30);
    if (Bun) Bun.gc(true);
    else gc!();
  }
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}
