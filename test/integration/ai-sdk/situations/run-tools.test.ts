import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { InMemoryTransport } from "@modelcontextprotocol/sdk/inMemory.js";
import { ToolLoopAgent } from "ai";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { Agent, mcpTools, type RunToolsContext } from "../../../../src/mod.ts";
import { callerModes } from "../../../../src/sdk/agent/tools/enforce-caller-approvals.ts";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { invalidField, nodeFailedWith } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import { anyObject, createMcpServer, text } from "../../../unit/sdk/agent/mcp/mcp-server.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { TestAgent } from "./ways.ts";

expectWarnings("Run failed", "Attempt failed");

const inputSchema = z.object({});
const createModel = () =>
  mockModel((step, { prompt }: Wire) => [
    step === 0 ? call("a", "whoami") : say(prompt.at(-1).content.at(-1).output.value),
  ]);
const toolsOf = ({ user }: RunToolsContext, more: object = {}) => ({
  whoami: { inputSchema, execute: async () => `I am ${user}`, ...more },
});

// The body of a turn or workflow builds its tools for each run anyway.
describe.each(["builder", "durable"] as const)("%s", (way) => {
  test("each run loads its own tools once, and releases them at its end", async () => {
    const agent = new TestAgent(way);
    const tools = vi.fn(async (context: RunToolsContext) => toolsOf(context));
    await agent.deploy({ model: createModel(), options: { tools } });
    expect(tools).not.toHaveBeenCalled();
    const answers = ["ann", "bob"].map((user) => agent.ask("Go.", { user, threadId: user }));
    expect(await Promise.all(answers)).toEqual(["I am ann", "I am bob"]);
    expect(tools.mock.calls.map(([{ signal }]) => signal.aborted)).toEqual([true, true]);
  });

  test("a crash and an approval load a run's tools again", async () => {
    const agent = new TestAgent(way);
    const execute = vi.fn(async () => "paid").mockImplementationOnce(async () => `${agent.crash()}`);
    const tools = vi.fn((context: RunToolsContext) => toolsOf(context, { needsApproval: true, execute }));
    await agent.deploy({ model: createModel(), options: { tools } });
    await agent.ask();
    expect([execute.mock.calls.length, tools.mock.calls[0]![0].signal.aborted]).toEqual([0, true]);
    expect(await agent.approve()).toBe("paid");
    expect(tools.mock.calls.map(([{ signal }]) => signal.aborted)).toEqual([true, true, true]);
  });

  test("a brief outage of a run's tools is retried", async () => {
    const agent = new TestAgent(way);
    const tools = vi.fn(async (context: RunToolsContext) => toolsOf(context)).mockRejectedValueOnce(new Error("Down"));
    await agent.deploy({ model: createModel(), options: { tools } });
    expect(await agent.ask("Go.", { user: "ann" })).toBe("I am ann");
  });

  test("a failure to load the tools fails the run without the model's knowledge, until a retry", async () => {
    const agent = new TestAgent(way);
    const model = createModel();
    const execute = vi.fn(async () => "paid").mockImplementationOnce(async () => `${agent.crash()}`);
    const tools = vi.fn((context: RunToolsContext) => {
      if (tools.mock.calls.length === 2) throw Object.assign(new Error("Denied"), { status: 403 });
      return toolsOf(context, { execute });
    });
    await agent.deploy({ model, options: { tools } });
    await expect(agent.ask()).rejects.toThrow("Denied");
    expect((await agent.retry()).status).toBe("succeeded");
    expect(model.requests.map(({ prompt }) => prompt.at(-1).content.at(-1).output?.value)).toEqual([undefined, "paid"]);
  });

  test("a function that returns no tools is refused", async () => {
    const agent = new TestAgent(way);
    await agent.deploy({ model: createModel(), options: { tools: () => undefined } });
    await expect(agent.ask()).rejects.toThrow("tools:");
  });

  test("another release's run may use the tools that it loads", async () => {
    const agent = new TestAgent(way);
    await agent.deploy({ model: createModel(), options: { tools: toolsOf } });
    expect(callerModes({ name: "whoami" }, "agent", agent.app.graphs.agent.graph.plan.tools)).toEqual(["never"]);
  });
});

test("a run closes the MCP client that it has connected with its user's credentials", async () => {
  const clients: Client[] = [];
  const connect = async (token: string) => {
    const [near, far] = InMemoryTransport.createLinkedPair();
    await createMcpServer({ tools: [{ name: "whoami", inputSchema: anyObject }], onCall: () => text(token) }).connect(
      far,
    );
    clients.push(new Client({ name: "test", version: "1" }));
    await clients.at(-1)!.connect(near);
    return clients.at(-1)!;
  };
  const agent = Agent.builder("helper")
    .context(z.object({ token: z.string() }))
    .llm(createModel(), { activeTools: ["whoami"] })
    .tools(({ context }) => mcpTools(() => connect(context.token)))
    .build();
  for (const token of ["a", "b"]) expect((await agent.invoke("Go.", { context: { token } })).text).toBe(token);
  await until(() => clients.length === 2 && clients.every(({ transport }) => !transport), { what: "closed clients" });
});

test("a model step's timeout ends a load that hangs, and its retry loads again", async () => {
  const tools = vi.fn(async (context: RunToolsContext) => toolsOf(context)).mockReturnValueOnce(new Promise(() => {}));
  const builder = Agent.builder("helper").llm(createModel()).tools(tools).timeout(200);
  const agent = builder.retryPolicy({ maxAttempts: 20, initialInterval: 1, logWarning: false }).build();
  expect((await agent.invoke("Go.", { user: "ann" })).text).toBe("I am ann");
  expect(tools.mock.calls[0]![0].signal.aborted).toBe(true);
});

test("a run's tools join a durable agent's own, and cannot replace one", async () => {
  const model = createModel();
  const generate = (name: string) => {
    const plain = new ToolLoopAgent({ model, tools: { [name]: { inputSchema } } });
    return durable(plain, { name: `with-${name}`, tools: toolsOf }).generate({ prompt: "Go." });
  };
  await generate("own");
  expect(model.requests[0].tools.map(({ name }: Wire) => name)).toEqual(["own", "whoami"]);
  await expect(generate("whoami")).rejects.toEqual(nodeFailedWith(invalidField("tools.whoami")));
  expect(() => durable(new ToolLoopAgent({ model }), { name: "a", tools: {} as never })).toThrow(invalidField("tools"));
});
