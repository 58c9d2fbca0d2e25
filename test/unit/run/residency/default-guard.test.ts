// @isolate the guard replaces the global fetch

import { get } from "node:http";
import { ToolLoopAgent } from "ai";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { createApp } from "../../../../adapters/app/mod.ts";
import { Agent, Annotation, MemorySaver, mcpTools, START, StateGraph, tool, workflow } from "../../../../src/mod.ts";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { startRecordingServer } from "../../../support/network/recording-server.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("the request was not sent", "Blocked a request", "Run failed");

const region = "eu-west-1";
const clients = {
  fetch: async (url: string) => void (await fetch(url)),
  http: (url: string) =>
    new Promise((resolve, reject) => get(url, (reply) => resolve(reply.resume().statusCode)).on("error", reject)),
};
const send = workflow("send", ({ client, url }: { client: keyof typeof clients; url: string }, ctx) =>
  ctx.task("send", () => clients[client](url)),
);
const euAgent = () => Agent.builder("a").region(region).residency("eu");

test("a process without a region keeps its own fetch", async () => {
  const original = fetch;
  await using app = createApp({ graphs: { send }, store: new MemorySaver() });
  await app.start();
  expect(fetch).toBe(original);
});

test.each(["fetch", "http"] as const)(
  "an EU run reaches only declared hosts by %s, and its app reaches all",
  async (client) => {
    await using inside = await startRecordingServer();
    await using outside = await startRecordingServer();
    vi.stubEnv("AGENTMATIC_HOST_REGIONS", `${inside.host}=eu`).stubEnv("AGENTMATIC_RESIDENCY", "eu");
    await using app = createApp({ graphs: { send }, region, store: new MemorySaver({ region }) });
    await app.start();
    await app.graphs.send.invoke({ client, url: inside.url }, { threadId: "a" });
    await expect(app.graphs.send.invoke({ client, url: outside.url }, { threadId: "b" })).rejects.toThrow(
      errorWith("ResidencyViolation", {}, `${outside.host}=REGION`, "outsideRun"),
    );
    expect([inside.requests.length, outside.requests.length]).toEqual([1, 0]);
    await clients[client](outside.url);
    expect(outside.requests).toHaveLength(1);
    vi.unstubAllEnvs();
  },
);

test("the guard leaves onRunEnd alone, also for a run that a node started", async () => {
  await using billing = await startRecordingServer();
  const child = workflow("child", async (_: number, ctx) => void (await pauseBriefly(ctx)));
  const parent = workflow("parent", async (_: number, ctx) => {
    await ctx.runChild(child, 1);
    await ctx.task("start", () => startAnother());
  });
  const reported = new Set<string>();
  const onRunEnd = ({ runId }: { runId: string }) => clients.fetch(billing.url).then(() => void reported.add(runId));
  const store = new MemorySaver({ region });
  await using app = createApp({ graphs: { parent, child }, region, residency: "eu", store, onRunEnd });
  const startAnother = async (): Promise<void> => void (await app.runs.submit({ graph: "child", input: 1 }));
  await app.start();
  await app.graphs.parent.invoke(1, { threadId: "t" });
  await until(() => reported.size >= 3, { what: "the reports of all three runs", timeoutMs: 10_000 });
});

test("a model's region covers its own requests to an unlisted host, but not a tool's", async () => {
  await using server = await startRecordingServer();
  const execute = () => clients.fetch(server.url);
  const model = scriptedModel(() => execute().then(() => toolCall("look", {})));
  const agent = euAgent()
    .llm(model, { region })
    .tools([tool({ name: "look", description: "Looks", input: z.object({}), execute })]);
  await expect(agent.build().invoke("hi")).rejects.toThrow(errorWith("ResidencyViolation", { host: server.host }));
  expect(server.requests).toHaveLength(1);
});

test("the region of an MCP server covers its requests", async () => {
  await using server = await startRecordingServer();
  const client = {
    listTools: async () => ({ tools: [{ name: "look", inputSchema: {} }] }),
    callTool: () => clients.fetch(server.url).then(() => ({ content: [] })),
  };
  const agent = euAgent().llm(scriptedModel([toolCall("look", {}), "Done."]), { region });
  await agent
    .tools(await mcpTools(client, { region }))
    .build()
    .invoke("hi");
  expect(server.requests).toHaveLength(1);
});

test("so do the regions of a durable() agent's model and of an embedding model", async () => {
  await using server = await startRecordingServer();
  const model = scriptedModel(() => clients.fetch(server.url).then(() => "Hello."));
  const chat = durable(new ToolLoopAgent({ model }), { name: "chat", llmRegion: region });
  const embed = (texts: string[]) => clients.fetch(server.url).then(() => texts.map(() => [1]));
  const remember = workflow("remember", (text: string, ctx) =>
    ctx.task("put", () => ctx.store.withIndex({ embed, region }).put(["notes"], "a", { text })),
  );
  await using app = createApp({
    graphs: { chat, remember },
    region,
    residency: "eu",
    store: new MemorySaver({ region }),
  });
  await app.start();
  await app.graphs.chat.generate({ prompt: "Hi" });
  await app.graphs.remember.invoke("tea", { threadId: "t" });
  expect(server.requests).toHaveLength(2);
});

test("a runtime without async hooks starts, and refuses only runs with a rule", async () => {
  const { getBuiltinModule } = process;
  vi.stubGlobal(Symbol.for("agentmatic.ambient-run"), undefined);
  const echo = new StateGraph({ text: Annotation<string>() }).addNode("echo", () => ({})).addEdge(START, "echo");
  await using app = createApp({
    graphs: { echo: echo.compile({ name: "echo" }) },
    region,
    store: new MemorySaver({ region }),
  });
  using _ = vi
    .spyOn(process, "getBuiltinModule")
    .mockImplementation((name) => (name === "node:async_hooks" ? undefined : getBuiltinModule(name)));
  await app.start();
  expect(await app.graphs.echo.invoke({ text: "a" }, { threadId: "a" })).toEqual({ text: "a" });
  await expect(app.graphs.echo.invoke({ text: "b" }, { threadId: "b", residency: "eu" })).rejects.toThrow(
    errorWith("ResidencyViolation", {}, "nodejs_compat"),
  );
});
