/** The application process: `node server.ts APP PORT [WORKER...]`. */

import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import process from "node:process";
import { json } from "node:stream/consumers";
import { getRequestListener } from "@hono/node-server";
import { runConcurrently } from "../harness/run-concurrently.ts";
import { type Backend, type ChatInput, chainLength, type WorkflowName } from "./backend.ts";
import {
  bareBaseline,
  createAgentBaseline,
  dbosBaseline,
  langGraphBaseline,
  restateBaseline,
  streamTextBaseline,
} from "./baselines.ts";
import { importBuilt, openSaver } from "./built-package.ts";
import { type CaseName, cases } from "./jobs.ts";

const [app, port, ...workers] = process.argv.slice(2) as [string, string, ...string[]];

const native = async () => (await import("./native-graphs.ts")).nativeBackend(await connect());
const backends = {
  bare: async () => bareBaseline,
  langgraph: langGraphBaseline,
  createAgent: createAgentBaseline,
  streamText: streamTextBaseline,
  restate: restateBaseline,
  dbos: dbosBaseline,
  floor: async () => (await import("./floor-engine.ts")).floorBackend(),
  native,
  raft: native,
  turn: async () => (await import("./turn-route.ts")).turnBackend(await connect()),
  workflows: async () => (await import("./long-workflows.ts")).workflowsBackend(await connect()),
  jobs: async () => (await import("./native-jobs.ts")).jobsBackend(1),
  replicas: async () => (await import("./native-jobs.ts")).jobsBackend(2),
  features: async () => (await import("./features.ts")).featuresBackend(await connect(), false),
  "features-http": async () => (await import("./features.ts")).featuresBackend(await connect(), true),
  hosted: async () => (await import("./hosted-graphs.ts")).hostedBackend(await connect()),
};

/** `service` is agentmatic's own HTTP server. The others sit behind a plain `node:http` server. */
export type AppName = keyof typeof backends | "service";

if (app === "service") {
  const { checkpointer, cluster } = await connect();
  const { serveRuns } = await importBuilt("/cluster");
  // All users come from one address, as they do behind a reverse proxy.
  await serveRuns({
    listen: `127.0.0.1:${port}`,
    coordinator: cluster!.coordinator(checkpointer),
    limits: { callerShare: 1 },
  });
} else {
  const backend = await backends[app as keyof typeof backends]();
  const useChatRoute = backend.fetch && getRequestListener(backend.fetch);
  const routes: Record<string, typeof streamChat> = {
    "/chains": runChains,
    "/workflows": runWorkflow,
    "/cases": runCase,
    "/features": runFeature,
  };
  // A failure is an unhandled rejection, which ends this process and fails the benchmark.
  const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
    if (request.url === "/api/chat") void useChatRoute!(request, response);
    else if (request.method === "GET") void sendState(backend, request, response);
    else void (routes[request.url!] ?? streamChat)(backend, request, response);
  });
  await once(server.listen(Number(port), "127.0.0.1"), "listening");
}
console.log("ready");

async function connect() {
  const checkpointer = await openSaver();
  await checkpointer.setup();
  if (workers.length === 0) return { checkpointer };
  const { ClusterConfig } = await importBuilt("/cluster");
  const cluster = new ClusterConfig(
    app === "raft"
      ? { topology: "p2p", consensus: "raft", peers: workers }
      : { topology: "coordinator-worker", workers },
  );
  return { checkpointer, cluster };
}

async function streamChat(backend: Backend, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { threadId, input } = (await json(request)) as { threadId: string; input: ChatInput };
  const send = (event: string, data: object) => response.write(`event: ${event}\ndata: ${JSON.stringify(data)}\n\n`);
  response.setHeader("content-type", "text/event-stream");
  for await (const delta of backend.chat!(threadId, input)) send("messages", { delta });
  send("end", { status: "succeeded" });
  response.end();
}

async function sendState(backend: Backend, request: IncomingMessage, response: ServerResponse): Promise<void> {
  response.end(JSON.stringify(await backend.readState!(request.url!.split("/").at(-2)!)));
}

async function runChains(backend: Backend, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { runs, concurrency } = (await json(request)) as { runs: number; concurrency: number };
  const latenciesMs = await runConcurrently(runs, concurrency, async () => {
    const startMs = performance.now();
    const count = await backend.runChain!();
    if (count !== chainLength) throw new Error(`A chain counted to ${count}, expected ${chainLength}.`);
    return performance.now() - startMs;
  });
  response.end(JSON.stringify(latenciesMs));
}

async function runWorkflow(backend: Backend, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { name, size } = (await json(request)) as { name: WorkflowName; size: number };
  response.end(JSON.stringify(await backend.runWorkflow!(name, size)));
}

async function runFeature({ features }: Backend, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { name, size } = (await json(request)) as { name?: string; size: number };
  response.end(JSON.stringify((await (name ? features!.prepare(name, size) : features!.run())) ?? null));
}

async function runCase({ jobs }: Backend, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { name, size } = (await json(request)) as { name: CaseName; size: number };
  response.end(JSON.stringify(await cases[name](jobs!, size)));
}
