/** Tests tools that only work as MCP tasks, and those with one attempt, with the official client. */
import { Client, InMemoryTransport } from "@modelcontextprotocol/client";
import { expect, onTestFinished, test, vi } from "vitest";
import { createReactAgent, mcpTools } from "../../../../../src/mod.ts";
import { TestAgent } from "../../../../integration/ai-sdk/situations/ways.ts";
import { lastToolResults, scripted, toolCallPart } from "../model-helpers.ts";
import { anyObject, createMcpServer, type TestServerOptions, text } from "./mcp-server.ts";

const info = { name: "test", version: "1" };
const revision = "2026-07-28";
const extensions = { "io.modelcontextprotocol/tasks": {} };
const question = { messages: { role: "user", content: "go" } } as const;

const answers = {
  done: { result: { resultType: "complete", ...text("done") } },
  refusal: { error: { code: -32021, message: "Missing capability", data: { requiredCapabilities: { extensions } } } },
  task: { result: { resultType: "task", taskId: "1", status: "working" } },
};

function spyOnWarnings(): () => string {
  const spy = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  onTestFinished(() => spy.mockRestore());
  return () => spy.mock.calls.map(([message]) => message).join("\n");
}

async function connect(options: TestServerOptions): Promise<Client> {
  const [ours, theirs] = InMemoryTransport.createLinkedPair();
  const client = new Client(info);
  await Promise.all([createMcpServer(options).connect(theirs as never), client.connect(ours)]);
  onTestFinished(() => client.close());
  return client;
}

/** The SDK's server does not speak this revision. */
async function connectToCurrentServer(name: string, onCall: (keyof typeof answers)[]): Promise<Client> {
  const [ours, theirs] = InMemoryTransport.createLinkedPair();
  const complete = { resultType: "complete", ttlMs: 0, cacheScope: "private" };
  const results: Record<string, object> = {
    "server/discover": { ...complete, supportedVersions: [revision], capabilities: { tools: {}, extensions } },
    "tools/list": { ...complete, tools: [name, "other"].map((each) => ({ name: each, inputSchema: anyObject })) },
  };
  theirs.onmessage = (message) => {
    if (!("id" in message && "method" in message)) return;
    const answer = message.method === "tools/call" ? answers[onCall.shift()!] : { result: results[message.method] };
    void theirs.send({ jsonrpc: "2.0", id: message.id, ...answer } as never);
  };
  const client = new Client(info, { versionNegotiation: { mode: { pin: revision } } });
  await client.connect(ours);
  onTestFinished(() => client.close());
  return client;
}

test("a tool that the list marks as task-only is left out, with one warning", async () => {
  const warnings = spyOnWarnings();
  const job = { name: "marked", inputSchema: anyObject, execution: { taskSupport: "required" as const } };
  const client = await connect({ tools: [job, { name: "work", inputSchema: anyObject }], onCall: () => text("") });
  for (const _load of [1, 2]) expect((await mcpTools(client)).map(({ name }) => name)).toEqual(["work"]);
  expect(warnings().match(/"marked"/g)).toHaveLength(1);
});

test.each<[(keyof typeof answers)[], boolean]>([
  [["refusal"], true],
  [["task"], true],
  [["done", "refusal"], false],
])("a tool that answers with %j is withdrawn: %s", async (onCall, isWithdrawn) => {
  const [warnings, name] = [spyOnWarnings(), onCall.join("_")];
  const llm = scripted([...onCall.map((id) => [toolCallPart(id, name, {})]), "done"]);
  const tools = await mcpTools(await connectToCurrentServer(name, [...onCall]));
  await createReactAgent({ name: "a", llm, tools }).invoke(question);
  const last = llm.calls.at(-1)!;
  expect(lastToolResults(last.prompt)[0]!.output).toEqual({
    type: "error-text",
    value: expect.stringContaining("MCP task"),
  });
  expect(last.tools!.map((tool) => tool.name)).toEqual(isWithdrawn ? ["other"] : [name, "other"]);
  expect(warnings().includes(`"${name}"`)).toBe(isWithdrawn);
});

test("a crash does not repeat the call of a tool with one attempt", async () => {
  const agent = new TestAgent("builder");
  const onCall = vi.fn(() => text(`${agent.crash()}`));
  const client = await connect({ tools: [{ name: "mail", inputSchema: anyObject }], onCall });
  const tools = await mcpTools(client, { retryPolicy: { maxAttempts: 1 } });
  await agent.deploy({ model: scripted([[toolCallPart("1", "mail", {})], "done"]), tools });
  await expect(agent.ask()).rejects.toMatchObject({ details: { reason: "outcome-unknown" } });
  expect(onCall).toHaveBeenCalledOnce();
});
