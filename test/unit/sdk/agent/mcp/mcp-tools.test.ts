/** Tests `mcpTools` against real MCP servers: in memory, over stdio and over HTTP. */
import { fileURLToPath } from "node:url";
import * as v2 from "@modelcontextprotocol/client";
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";
import { StreamableHTTPClientTransport } from "@modelcontextprotocol/sdk/client/streamableHttp.js";
import { InMemoryTransport } from "@modelcontextprotocol/sdk/inMemory.js";
import type { CallToolResult, Tool as ServerTool } from "@modelcontextprotocol/sdk/types.js";
import { afterEach, expect, test } from "vitest";
import { Command, createReactAgent, type LanguageModel, MemorySaver } from "../../../../../src/mod.ts";
import { type McpClient, type McpToolsOptions, mcpTools } from "../../../../../src/sdk/agent/mcp/mcp-tools.ts";
import type { Tool, ToolContext } from "../../../../../src/sdk/agent/tools/tool.ts";
import { errorWith, invalidField, type Mention, mentioning } from "../../../../support/error-matchers.ts";
import { until } from "../../../../support/wait.ts";
import { lastToolResults, scripted, toolCallPart } from "../model-helpers.ts";
import { anyObject, createMcpServer, serveHttp, type TestServerOptions, text } from "./mcp-server.ts";

const closers: (() => Promise<unknown>)[] = [];

afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

const clientInfo = { name: "test", version: "1" };

async function connectInMemory(options: TestServerOptions): Promise<Client> {
  const [clientTransport, serverTransport] = InMemoryTransport.createLinkedPair();
  const server = createMcpServer(options);
  const client = new Client(clientInfo);
  await Promise.all([server.connect(serverTransport), client.connect(clientTransport)]);
  closers.push(
    () => client.close(),
    () => server.close(),
  );
  return client;
}

/** Describes a server with one tool, `work`, that always returns `result`. */
function serverReturning(result: CallToolResult, overrides: Partial<ServerTool> = {}): TestServerOptions {
  return {
    tools: [{ name: "work", description: "Works", inputSchema: anyObject, ...overrides }],
    onCall: () => result,
  };
}

/** Has an agent call `work` once, and returns the output that its model receives. */
async function callWorkTool(client: McpClient, options?: McpToolsOptions): Promise<unknown> {
  const llm = scripted([[toolCallPart("1", "work", {})], "done"]);
  await createReactAgent({ name: "a", llm, tools: await mcpTools(client, options) }).invoke(question);
  return lastToolResults(llm.calls[1]!.prompt)[0]?.output;
}

const question = { messages: { role: "user", content: "go" } } as const;

test("passes the server's schema to the model, and the idempotency key to the server", async () => {
  const inputSchema = {
    type: "object" as const,
    properties: { a: { type: "number" }, b: { type: "number", description: "the other one" } },
    required: ["a", "b"],
    $defs: { unused: { const: 1 } },
  };
  const received: unknown[] = [];
  const client = await connectInMemory({
    tools: [{ name: "add", description: "Adds", inputSchema }],
    onCall: ({ name, arguments: input = {}, _meta }) => {
      received.push({ name, input, key: _meta?.["agentmatic/idempotencyKey"] });
      return text(String(Number(input.a) + Number(input.b)));
    },
  });
  const llm = scripted([[toolCallPart("c1", "add", { a: 2, b: 3 })], "5"]);
  const graph = createReactAgent({ name: "a", llm, tools: await mcpTools(client), checkpointer: new MemorySaver() });
  await graph.invoke(question, { threadId: "t", runId: "r" });
  expect(llm.calls[0]!.tools).toEqual([{ type: "function", name: "add", description: "Adds", inputSchema }]);
  expect(received).toEqual([{ name: "add", input: { a: 2, b: 3 }, key: expect.stringMatching(/^t\/r\..*\/c1$/) }]);
  expect(lastToolResults(llm.calls[1]!.prompt)[0]?.output).toEqual({ type: "text", value: "5" });
});

test.each<[string, CallToolResult, unknown]>([
  [
    "several texts",
    {
      content: [
        { type: "text", text: "a" },
        { type: "text", text: "b" },
      ],
    },
    { type: "text", value: "a\nb" },
  ],
  ["nothing", { content: [] }, { type: "text", value: "" }],
  [
    "structured content alone",
    { content: [], structuredContent: { n: 1, list: [null] } },
    { type: "json", value: { n: 1, list: [null] } },
  ],
  [
    "structured content with identical text",
    { content: [{ type: "text", text: '{"n":1}' }], structuredContent: { n: 1 } },
    { type: "text", value: '{"n":1}' },
  ],
  [
    "an image",
    {
      content: [
        { type: "text", text: "look" },
        { type: "image", data: "AAEC", mimeType: "image/png" },
      ],
    },
    {
      type: "content",
      value: [
        { type: "text", text: "look" },
        { type: "file", data: { type: "data", data: "AAEC" }, mediaType: "image/png" },
      ],
    },
  ],
  [
    "resources",
    {
      content: [
        { type: "resource", resource: { uri: "file:///a.txt", text: "words" } },
        { type: "resource_link", uri: "file:///b.txt", name: "b", description: "more words" },
        { type: "resource", resource: { uri: "file:///c.pdf", blob: "AAEC", mimeType: "application/pdf" } },
      ],
    },
    {
      type: "content",
      value: [
        { type: "text", text: "file:///a.txt\nwords" },
        { type: "text", text: "b: file:///b.txt (more words)" },
        { type: "file", data: { type: "data", data: "AAEC" }, mediaType: "application/pdf" },
      ],
    },
  ],
  [
    "an error",
    { content: [{ type: "text", text: "no such city" }], isError: true },
    { type: "error-text", value: "no such city" },
  ],
  ["an error without a message", { content: [], isError: true }, { type: "error-text", value: mentioning('"work"') }],
  [
    "oversized text",
    { content: [{ type: "text", text: "x".repeat(400_001) }] },
    { type: "error-text", value: mentioning('"work"', 400_001, 400_000) },
  ],
])("converts a tool result: %s", async (_name, result, output) => {
  expect(await callWorkTool(await connectInMemory(serverReturning(result)))).toEqual(output);
});

test("converts an image result for a v3 model", async () => {
  const client = await connectInMemory(
    serverReturning({ content: [{ type: "image", data: "AAEC", mimeType: "image/png" }] }),
  );
  const llm = scripted([[toolCallPart("1", "work", {})], "done"]);
  const v3 = { ...llm, specificationVersion: "v3" } as unknown as LanguageModel;
  await createReactAgent({ name: "a", llm: v3, tools: await mcpTools(client) }).invoke(question);
  expect(lastToolResults(llm.calls[1]!.prompt)[0]?.output).toEqual({
    type: "content",
    value: [{ type: "image-data", data: "AAEC", mediaType: "image/png" }],
  });
});

test("reports an approver's edited input alongside an image result", async () => {
  const client = await connectInMemory(
    serverReturning({ content: [{ type: "image", data: "AAEC", mimeType: "image/png" }] }),
  );
  const llm = scripted([[toolCallPart("1", "work", { a: 1 })], "done"]);
  const tools = await mcpTools(client, { approval: true });
  const graph = createReactAgent({ name: "a", llm, tools, checkpointer: new MemorySaver() });
  await graph.invoke(question, { threadId: "t" });
  await graph.invoke(new Command({ resume: { approved: true, input: { a: 2 } } }), { threadId: "t" });
  expect(lastToolResults(llm.calls[1]!.prompt)[0]?.output).toEqual({
    type: "content",
    value: [
      { type: "text", text: '{"editedInput":{"a":2}}' },
      { type: "file", data: { type: "data", data: "AAEC" }, mediaType: "image/png" },
    ],
  });
});

test("reports non-object input, an unknown tool and a server error to the model", async () => {
  const client = await connectInMemory({
    ...serverReturning(text("")),
    onCall: () => {
      throw new Error("the disk is full");
    },
  });
  const llm = scripted([
    [toolCallPart("1", "work", "[]"), toolCallPart("2", "play", {}), toolCallPart("3", "work", {})],
    "done",
  ]);
  await createReactAgent({ name: "a", llm, tools: await mcpTools(client) }).invoke(question);
  expect(lastToolResults(llm.calls[1]!.prompt).map(({ output }) => output)).toEqual([
    { type: "error-text", value: mentioning("input:") },
    { type: "error-text", value: mentioning('"play"', "work") },
    { type: "error-text", value: "MCP error -32603: the disk is full" },
  ]);
});

test("reads every page of the tool list and rejects an endless list", async () => {
  const tools = Array.from({ length: 7 }, (_, index) => ({ name: `t${index}`, inputSchema: anyObject }));
  const client = await connectInMemory({ tools, onCall: () => text(""), pageSize: 3 });
  const names = (await mcpTools(client)).map(({ name }) => name);
  expect(names).toEqual(tools.map(({ name }) => name));
  const clientWithListing = (listTools: McpClient["listTools"]): McpClient => ({
    listTools,
    callTool: async () => ({}),
  });
  const cyclic = clientWithListing(async () => ({ tools: [], nextCursor: "x" }));
  await expect(mcpTools(cyclic)).rejects.toMatchObject({
    code: "ResourceExhausted",
    message: mentioning(2),
    details: { reason: "repeated-cursor" },
  });
  const last = clientWithListing(async () => ({ tools: tools.slice(0, 1), nextCursor: null as never }));
  expect(await mcpTools(last)).toHaveLength(1);
  let pages = 0;
  const endless = clientWithListing(async () => ({ tools: [], nextCursor: String(++pages) }));
  await expect(mcpTools(endless)).rejects.toMatchObject({ code: "ResourceExhausted" });
  expect(pages).toBe(100);
  const many = Array.from({ length: 1_001 }, (_, index) => ({ name: `t${index}`, inputSchema: {} }));
  await expect(mcpTools(clientWithListing(async () => ({ tools: many })))).rejects.toMatchObject({
    code: "ResourceExhausted",
  });
  expect(await mcpTools(clientWithListing(async () => ({ tools: many.slice(1) })))).toHaveLength(1_000);
});

test("sanitizes tool names for the model and calls the server with the originals", async () => {
  const called: string[] = [];
  const client = await connectInMemory({
    tools: ["files.read", "files/write"].map((name) => ({ name, inputSchema: anyObject })),
    onCall: ({ name }) => {
      called.push(name);
      return text("ok");
    },
  });
  const tools = await mcpTools(client, { prefix: "disk_" });
  expect(tools.map(({ name, description }) => [name, description])).toEqual([
    ["disk_files_read", "files.read"],
    ["disk_files_write", "files/write"],
  ]);
  const llm = scripted([[toolCallPart("1", "disk_files_read", {}), toolCallPart("2", "disk_files_write", {})], "done"]);
  await createReactAgent({ name: "a", llm, tools }).invoke(question);
  expect(called.sort()).toEqual(["files.read", "files/write"]);
});

test("rejects colliding sanitized names unless a prefix separates them", async () => {
  const client = await connectInMemory({
    tools: ["a.b", "a/b", "c"].map((name) => ({ name, inputSchema: anyObject })),
    onCall: () => text(""),
  });
  await expect(mcpTools(client)).rejects.toThrow(invalidField("tools", '"a.b"', '"a/b"', '"a_b"'));
  const first = await mcpTools(client, { filter: ["a.b"] });
  const rest = await mcpTools(client, { filter: ({ name }) => name !== "a.b", prefix: "x_" });
  expect([...first, ...rest].map(({ name }) => name)).toEqual(["a_b", "x_a_b", "x_c"]);
});

test("rejects invalid options, and a filter that names a task-only tool", async () => {
  const client = await connectInMemory({
    tools: [
      { name: "job", inputSchema: anyObject, execution: { taskSupport: "required" } },
      { name: "work", inputSchema: anyObject },
    ],
    onCall: () => text(""),
  });
  const expectInvalid = (options: unknown, field: string, ...mentions: Mention[]) =>
    expect(mcpTools(client, options as McpToolsOptions)).rejects.toThrow(invalidField(field, ...mentions));
  await expect(mcpTools(client, { filter: ["job"] })).rejects.toThrow(errorWith("Unsupported", {}, '"job"'));
  expect(await mcpTools(client, { filter: ["work"] })).toHaveLength(1);
  await expectInvalid({ filter: ["work", "play"] }, "filter[1]", '"play"', "job", "work");
  await expectInvalid({ filter: 1 }, "filter");
  await expectInvalid({ filter: async () => Promise.reject(false) }, "filter", "promise");
  await expectInvalid({ prefix: "a b" }, "prefix");
  await expectInvalid({ timeoutMs: 0 }, "timeoutMs");
  await expectInvalid({ approval: "yes" }, "approval");
  await expectInvalid({ retryPolicy: { maxAttempts: 0 } }, "retryPolicy.maxAttempts");
  await expect(mcpTools({} as never)).rejects.toThrow(invalidField("client"));
});

test("uses the default timeout if timeoutMs is undefined", async () => {
  const client = await connectInMemory({ tools: [{ name: "work", inputSchema: anyObject }], onCall: () => text("") });
  expect(await mcpTools(client, { timeoutMs: undefined } as never)).toMatchObject([{ timeoutMs: 60_000 }]);
});

test("passes the server's tool annotations to the approval function", async () => {
  const done: string[] = [];
  const client = await connectInMemory({
    tools: [
      { name: "look", inputSchema: anyObject, annotations: { readOnlyHint: true } },
      { name: "drop", inputSchema: anyObject, annotations: { destructiveHint: true } },
    ],
    onCall: ({ name }) => {
      done.push(name);
      return text("ok");
    },
  });
  const tools = await mcpTools(client, {
    approval: (_input, _context, { annotations }) => annotations?.readOnlyHint !== true,
  });
  const llm = scripted([[toolCallPart("1", "look", {}), toolCallPart("2", "drop", { table: "x" })], "done"]);
  const graph = createReactAgent({ name: "a", llm, tools, checkpointer: new MemorySaver() });
  const stopped = await graph.invoke(question, { threadId: "t" });
  expect(stopped.__interrupt__).toMatchObject([{ value: { type: "approval", tool: "drop", input: { table: "x" } } }]);
  expect(done).toEqual(["look"]);
  await graph.invoke(new Command({ resume: true }), { threadId: "t" });
  expect(done).toEqual(["look", "drop"]);
});

test("treats progress notifications as heartbeats and applies the retry policy", async () => {
  let attempts = 0;
  const client = await connectInMemory({
    ...serverReturning(text("")),
    onCall: async (_params, { progress }) => {
      for (let step = 0; step < 3; step++) await progress();
      return ++attempts < 3 ? { ...text("busy"), isError: true } : text("done");
    },
  });
  let heartbeats = 0;
  const { signal } = new AbortController();
  const context: Partial<ToolContext> = { signal, idempotencyKey: "k", heartbeat: () => void heartbeats++ };
  const [work] = (await mcpTools(client)) as [Tool];
  await expect(work.execute({} as never, context as ToolContext)).rejects.toThrow("busy");
  expect(heartbeats).toBe(3);
  const output = await callWorkTool(client, { retryPolicy: { initialInterval: 1, logWarning: false } });
  expect([output, attempts]).toEqual([{ type: "text", value: "done" }, 3]);
});

test("on timeout, cancels the call on the server and reports the error to the model", async () => {
  let stopped = false;
  const client = await connectInMemory({
    ...serverReturning(text("")),
    onCall: (_params, { signal }) =>
      new Promise(() => {
        signal.addEventListener("abort", () => {
          stopped = true;
        });
      }),
  });
  const output = await callWorkTool(client, { timeoutMs: 20 });
  expect(output).toMatchObject({
    type: "error-text",
    value: mentioning('"work"', 20),
  });
  await until(() => stopped, { what: "the server's signal to abort" });
});

async function connectStdio(): Promise<Client> {
  const server = fileURLToPath(new URL("./mcp-stdio.ts", import.meta.url));
  const client = new Client(clientInfo);
  await client.connect(new StdioClientTransport({ command: process.execPath, args: [server] }));
  closers.push(() => client.close());
  return client;
}

test("a call that kills a stdio server is not repeated, and the next call restarts the server", async () => {
  const llm = scripted([
    [toolCallPart("1", "pid", {})],
    [toolCallPart("2", "die", {})],
    [toolCallPart("3", "pid", {})],
    "alone",
  ]);
  const { messages } = await createReactAgent({ name: "a", llm, tools: await mcpTools(connectStdio) }).invoke(question);
  expect(lastToolResults(llm.calls[1]!.prompt)[0]?.output).toEqual({
    type: "text",
    value: expect.stringMatching(/^[0-9]+$/),
  });
  expect(lastToolResults(llm.calls[2]!.prompt)[0]?.output).toEqual({
    type: "error-text",
    value: "MCP error -32000: Connection closed",
  });
  expect(lastToolResults(llm.calls[3]!.prompt)[0]?.output).toMatchObject({ type: "text" });
  expect(messages.at(-1)).toMatchObject({ content: [{ text: "alone" }] });
});

const clients: [string, (url: URL, requestInit?: RequestInit) => Promise<McpClient>][] = [
  [
    "version 1 of the client",
    async (url, requestInit = {}) => {
      const client = new Client(clientInfo);
      await client.connect(new StreamableHTTPClientTransport(url, { requestInit }) as Parameters<Client["connect"]>[0]);
      closers.push(() => client.close());
      return client;
    },
  ],
  [
    "version 2 of the client",
    async (url, requestInit = {}) => {
      const client = new v2.Client(clientInfo);
      await client.connect(new v2.StreamableHTTPClientTransport(url, { requestInit }));
      closers.push(() => client.close());
      return client;
    },
  ],
];

test.each(clients)("calls tools over HTTP and propagates cancellation to the server: %s", async (_name, connect) => {
  let started = 0;
  let stopped = 0;
  const { url, close } = await serveHttp({
    tools: ["quick", "slow"].map((name) => ({ name, inputSchema: anyObject })),
    pageSize: 1,
    onCall: ({ name, _meta }, { signal }) => {
      if (name === "quick") return text(String(_meta?.["agentmatic/idempotencyKey"]));
      started++;
      return new Promise(() => {
        signal.addEventListener("abort", () => stopped++);
      });
    },
  });
  closers.push(close);
  const tools = await mcpTools(await connect(url));
  expect(tools.map(({ name }) => name)).toEqual(["quick", "slow"]);
  const llm = scripted([[toolCallPart("1", "quick", {})], [toolCallPart("2", "slow", {})], "done"]);
  const controller = new AbortController();
  const run = createReactAgent({ name: "a", llm, tools }).invoke(question, { signal: controller.signal, runId: "r" });
  run.catch(() => undefined);
  await until(() => started === 1, { what: "the slow call" });
  expect(lastToolResults(llm.calls[1]!.prompt)[0]?.output).toMatchObject({
    value: expect.stringMatching(/^r\/.*\/1$/),
  });
  controller.abort();
  await expect(run).rejects.toMatchObject({ code: "Cancelled" });
  await until(() => stopped === 1, { what: "the server's signal to abort" });
});

test.each(clients)(
  "a lost session is replaced once, or fails the run of a plain client: %s",
  async (_name, connect) => {
    const { url, close, forgetSessions } = await serveHttp(serverReturning(text("7 left")));
    closers.push(close);
    let connections = 0;
    const reconnecting = await mcpTools(() => {
      connections++;
      return connect(url);
    });
    const plain = await mcpTools(await connect(url));
    const reporting = await mcpTools(await connect(url), { onSessionLost: "report" });
    forgetSessions();
    const llm = scripted([[toolCallPart("1", "work", {}), toolCallPart("2", "work", {})], "done"]);
    await createReactAgent({ name: "a", llm, tools: reconnecting }).invoke(question);
    expect(lastToolResults(llm.calls[1]!.prompt)).toMatchObject(Array(2).fill({ output: { value: "7 left" } }));
    expect(connections).toBe(2);
    await expect(createReactAgent({ name: "a", llm, tools: plain }).invoke(question)).rejects.toMatchObject({
      code: "NodeFailed",
      cause: { details: { reason: "mcp-session-lost" } },
    });
    await createReactAgent({ name: "a", llm, tools: reporting }).invoke(question);
    expect(lastToolResults(llm.calls.at(-1)!.prompt)).toMatchObject(Array(2).fill({ output: { type: "error-text" } }));
  },
);

test.each(clients)("an expired token reconnects, and each call runs once: %s", async (_name, connect) => {
  let [authorization, connections, calls] = ["Bearer old", 0, 0];
  const server = { ...serverReturning(text("")), onCall: () => text(`call ${++calls}`) };
  const { url, close } = await serveHttp(server, (header) => header === authorization);
  closers.push(close);
  const tools = await mcpTools(() => {
    connections++;
    return connect(url, { headers: { authorization } });
  });
  authorization = "Bearer new";
  const llm = scripted([[toolCallPart("1", "work", {}), toolCallPart("2", "work", {})], "done"]);
  await createReactAgent({ name: "a", llm, tools }).invoke(question);
  expect(lastToolResults(llm.calls[1]!.prompt)).toMatchObject(Array(2).fill({ output: { type: "text" } }));
  expect({ connections, calls }).toEqual({ connections: 2, calls: 2 });
});

test("structured content is passed on next to a different text", async () => {
  const client = await connectInMemory(serverReturning({ ...text("Found one"), structuredContent: { id: 7 } }));
  expect(await callWorkTool(client)).toEqual({ type: "text", value: 'Found one\n{"id":7}' });
});

test("the tool limit applies after the filter", async () => {
  const tools = Array.from({ length: 1_001 }, (_, index) => ({ name: `t${index}`, inputSchema: anyObject }));
  const client = await connectInMemory({ tools, onCall: () => text("") });
  expect(await mcpTools(client, { filter: ["t1000"] })).toHaveLength(1);
  await expect(mcpTools(client)).rejects.toMatchObject({ code: "ResourceExhausted" });
});
