/** Our handlers behind the stock middleware of Hono and Express. */
import { createServer, type RequestListener } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { ToolLoopAgent, tool } from "ai";
import { Hono } from "hono";
import { compress } from "hono/compress";
import { timeout } from "hono/timeout";
import { describe, expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { ClusterConfig, langGraphFetch, runsFetch } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { bind } from "../../../adapters/host/network/bind.ts";
import { serveWorker, toNodeHandler } from "../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { readChatRequest } from "../../../src/sdk/ai-sdk/chat-request.ts";
import { durable } from "../../../src/sdk/ai-sdk/mod.ts";
import { clientApiPath } from "../../../src/sdk/url-client/protocol.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { requirePackages } from "../../support/tools.ts";
import { call, mockModel, say } from "../ai-sdk/durable/mock-model.ts";

type Handler = (request: Request) => Promise<Response>;

const load = createRequire(join(requirePackages("backends"), "express"));
const threadId = "5a26ffad-69b3-4dc9-a764-b0a0212da01a";
const json = { "content-type": "application/json" };

async function setUp() {
  const [speak, finish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const graph = new StateGraph({ text: Annotation<string> })
    .addNode("work", async (_, ctx) => {
      await speak.promise;
      ctx.stream("first words");
      await finish.promise;
    })
    .addEdge(START, "work")
    .compile({ name: "g" });
  const store = new MemorySaver();
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store, drainMs: 0 });
  onTestFinished(() => worker.close());
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  onTestFinished(() => cluster.close());
  const coordinator = cluster.coordinator(store);
  const runs = runsFetch(coordinator, { access: "open", basePath: "/runs-api" });
  const langgraph = langGraphFetch(coordinator, { access: "open", graphs: [graph], basePath: "/langgraph" });
  const handler: Handler = (request) => (request.url.includes("/langgraph/") ? langgraph : runs)(request);
  return { coordinator, handler, speak: speak.resolve, finish: finish.resolve };
}

async function listen(listener: RequestListener): Promise<string> {
  const server = createServer(listener);
  onTestFinished(() => void server.close().closeAllConnections());
  return `http://${formatAddress(await bind(server, { host: "127.0.0.1", port: 0 }))}`;
}

function envelope(message: object): Uint8Array<ArrayBuffer> {
  const bytes = new TextEncoder().encode(JSON.stringify(message));
  return Uint8Array.of(0, 0, 0, 0, bytes.length, ...bytes);
}

const frameworks: Record<string, (handler: Handler) => RequestListener> = {
  Hono(handler) {
    const app = new Hono().use(compress(), timeout(10_000)).all("*", (c) => handler(c.req.raw));
    return toNodeHandler((request) => app.fetch(request));
  },
  // Next.js ships the `compression` package.
  Express: (handler) => load("express")().use(load("next/dist/compiled/compression")(), toNodeHandler(handler)),
};

test.each(Object.keys(frameworks))("behind %s, every stream opens at once and stays live", async (name) => {
  const { coordinator, handler, speak, finish } = await setUp();
  const url = await listen(frameworks[name]!(handler));
  const { runId } = await coordinator.runs.submit({ graph: "g", input: {}, events: ["custom"] });
  const post = (path: string, type: string, body: BodyInit) =>
    fetch(url + path, { method: "POST", headers: { "content-type": type }, body });
  const join = (type: string) =>
    post("/runs-api/agentmatic.v1.RunService/Join", type, envelope({ runId, events: [4] }));
  await post("/langgraph/threads", "application/json", JSON.stringify({ thread_id: threadId }));
  const langgraphRun = JSON.stringify({ assistant_id: "g", input: { text: "" }, stream_mode: "custom" });
  const responses = await Promise.all([
    fetch(`${url}/runs-api/runs/${runId}/events?events=custom`),
    join("application/connect+json"),
    join("application/grpc-web+json"),
    post(`/langgraph/threads/${threadId}/runs/stream`, "application/json", langgraphRun),
  ]);
  speak();
  for (const { status, headers, body } of responses) {
    expect([status, headers.get("cache-control")]).toEqual([200, "no-store, no-transform"]);
    let text = "";
    for await (const chunk of body!.values({ preventCancel: true })) {
      text += new TextDecoder().decode(chunk);
      if (text.includes("first words")) break;
    }
    expect(text).toContain("first words");
  }
  finish();
  await Promise.all(responses.map(({ body }) => body!.pipeTo(new WritableStream())));
});

describe("a durable agent's response opens while a tool is still running", () => {
  const init = { headers: { "x-own": "kept" } };

  async function startAgent() {
    const finish = Promise.withResolvers<string>();
    const tools = { wait: tool({ inputSchema: z.object({}), execute: () => finish.promise }) };
    const model = mockModel([[call("a", "wait")], [say("done")]]);
    const result = await durable(new ToolLoopAgent({ model, tools }), { name: "slow" }).stream({ prompt: "go" });
    async function check(url: string): Promise<void> {
      const response = await fetch(url);
      const headers = ["cache-control", "content-encoding", "x-own"].map((name) => response.headers.get(name));
      expect(headers).toEqual(["no-store, no-transform", null, "kept"]);
      finish.resolve("finished");
      expect(await response.text()).toContain("done");
    }
    return { result, check };
  }

  test.each(["toTextStreamResponse", "toUIMessageStreamResponse"] as const)("%s behind Hono", async (method) => {
    const { result, check } = await startAgent();
    await check(await listen(frameworks.Hono!(async () => result[method](init))));
  });

  test.each(["pipeTextStreamToResponse", "pipeUIMessageStreamToResponse"] as const)(
    "%s behind Express",
    async (method) => {
      const { result, check } = await startAgent();
      const pipe: RequestListener = (_, response) => void result[method](response, init);
      await check(await listen(load("express")().use(load("next/dist/compiled/compression")(), pipe)));
    },
  );
});

describe("a body that a middleware has read", () => {
  const paths = [
    "/runs-api/runs",
    "/runs-api/agentmatic.v1.RunService/Submit",
    `/runs-api${clientApiPath}/invoke`,
    "/langgraph/threads",
  ];

  test("is named by every handler, and routes without a body still work", async () => {
    const { coordinator, handler, speak, finish } = await setUp();
    const app = new Hono().use((c, next) => c.req.text().then(next)).all("*", (c) => handler(c.req.raw));
    const adapted = toNodeHandler(handler);
    const urls = [
      await listen(toNodeHandler((request) => app.fetch(request))),
      await listen((request, response) => void request.resume().on("end", () => void adapted(request, response))),
    ];
    for (const url of urls) {
      const post = (path: string) => fetch(url + path, { method: "POST", headers: json, body: "{}" });
      for (const path of paths) expect(await (await post(path)).text(), path).toMatch(/already read.*clone/);
      const { runId } = await coordinator.runs.submit({ graph: "g", input: {} });
      const cancelled = await fetch(`${url}/runs-api/runs/${runId}`, { method: "DELETE", headers: json, body: "{}" });
      expect(cancelled.status).toBe(200);
    }
    speak();
    finish();
  });

  test("is named by the chat handler", async () => {
    const request = new Request("http://localhost/chat", { method: "POST", headers: json, body: "{}" });
    await request.text();
    await expect(readChatRequest(request, 100)).rejects.toThrow(
      errorWith("FailedPrecondition", { reason: "body-already-read" }),
    );
  });
});
