/**
 * Checks what a run with a residency rule may call. The input has a marker that must never leave the allowed regions.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { installAsyncContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import {
  Agent,
  Annotation,
  createReactAgent,
  createRetrievalAgent,
  createSupervisor,
  InMemoryCache,
  type LanguageModel,
  MemorySaver,
  type NodeContext,
  type ReactAgentOptions,
  START,
  StateGraph,
  type Tool,
  tool,
} from "../../../../src/mod.ts";
import { type McpClient, mcpTools } from "../../../../src/sdk/agent/mcp/mcp-tools.ts";
import { errorWith, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { type Answer, scripted, toolCallPart } from "./model-helpers.ts";

const mark = "4111-1111";
const question = { messages: { role: "user", content: `pay with ${mark}` } } as const;
const residency = ["eu-west-1", "eu-north-1"];
const violation = { code: "ResidencyViolation" };
const inIreland = { region: "eu-west-1" };

/** Creates an agent in eu-west-1 whose model first calls `pay`. */
function createPayingAgent(
  overrides: Partial<ReactAgentOptions>,
  answers: readonly Answer[] = [[toolCallPart("1", "pay", { mark })], "done"],
) {
  const llm = scripted(answers);
  return { llm, agent: createReactAgent({ name: "a", llm, ...inIreland, ...overrides }) };
}

function createPayTool(location: { readonly region?: string }): { readonly received: unknown[]; readonly pay: Tool } {
  const received: unknown[] = [];
  const input = z.object({ mark: z.string() });
  const execute = (given: unknown) => received.push(given);
  return { received, pay: tool({ name: "pay", description: "Pays", input, execute, ...location }) };
}

test.each([
  ["in another region", "us-east-1", "us-east-1"],
  ["in an unknown region", undefined, "llmRegion"],
])("sends nothing to a model %s and fails without retrying", async (_, llmRegion, text) => {
  let retries = 0;
  const location = llmRegion === undefined ? {} : { llmRegion };
  const retryPolicy = { retryOn: () => ++retries > 0, initialInterval: 0 };
  for (const store of [{}, { checkpointer: new MemorySaver(inIreland) }]) {
    const { llm, agent } = createPayingAgent({ ...location, ...store, retryPolicy });
    const run = agent.invoke(question, { residency, threadId: "t" });
    await expect(run).rejects.toMatchObject({ ...violation, message: expect.stringContaining(text) });
    expect(llm.calls).toEqual([]);
    // The same call succeeds without the rule.
    await expect(agent.invoke(question, { threadId: "free" })).resolves.toBeDefined();
    expect(JSON.stringify(llm.calls)).toContain(mark);
  }
  expect(retries).toBe(0);
});

test("calls a model in an allowed region and validates the region options", async () => {
  const { agent } = createPayingAgent({ llmRegion: "eu-north-1" }, ["done"]);
  await expect(agent.invoke(question, { residency })).resolves.toBeDefined();
  const built = (location?: { region: string }) =>
    Agent.builder("a")
      .llm(scripted(["done"]), location)
      .build().graph.plan;
  expect(built({ region: "eu-north-1" }).name).toBe("a");
  expect(() => built({ region: "" })).toThrow(invalidField("llm.region"));
  expect(() => createPayingAgent({ llmRegion: "" })).toThrow(invalidField("llmRegion"));
});

test("fails the run instead of calling a tool in another region", async () => {
  const { received, pay } = createPayTool({ region: "us-east-1" });
  const { llm, agent } = createPayingAgent({ llmRegion: "eu-west-1", tools: [pay] });
  await expect(agent.invoke(question, { residency })).rejects.toMatchObject(violation);
  expect([received.length, llm.calls.length]).toEqual([0, 1]);
  await agent.invoke(question);
  expect(received).toEqual([{ mark }]);
});

test("runs a tool without a region locally and lets it check the regions that it calls", async () => {
  const { received, pay } = createPayTool({});
  await createPayingAgent({ llmRegion: "eu-west-1", tools: [pay] }).agent.invoke(question, { residency });
  expect(received).toEqual([{ mark }]);
  const sent: string[] = [];
  const careful = tool({
    name: "pay",
    description: "Pays",
    input: z.object({ mark: z.string() }),
    retryPolicy: { retryOn: () => true, initialInterval: 0 },
    execute: ({ mark }, context) => {
      expect(context.residency?.regions).toEqual(residency);
      context.checkRegion("us-east-1", "the bank");
      return sent.push(mark);
    },
  });
  const run = createPayingAgent({ llmRegion: "eu-west-1", tools: [careful] }).agent.invoke(question, { residency });
  await expect(run).rejects.toMatchObject({ ...violation, message: mentioning("the bank", "us-east-1") });
  expect(sent).toEqual([]);
});

test("calls an MCP server only if its region is known and allowed", async () => {
  const received: unknown[] = [];
  const client: McpClient = {
    listTools: async () => ({ tools: [{ name: "pay", inputSchema: { type: "object" } }] }),
    callTool: async (call) => {
      received.push(call);
      return { content: [{ type: "text", text: "paid" }] };
    },
  };
  const ask = async (location: { readonly region?: string }) => {
    const { agent } = createPayingAgent({ llmRegion: "eu-west-1", tools: await mcpTools(client, location) });
    return await agent.invoke(question, { residency });
  };
  await expect(ask({})).rejects.toThrow(errorWith("ResidencyViolation", {}, "mcpTools"));
  await expect(ask({ region: "us-east-1" })).rejects.toMatchObject(violation);
  expect(received).toEqual([]);
  await ask({ region: "eu-north-1" });
  expect(JSON.stringify(received)).toContain(mark);
});

test("applies the run's rule to supervised and nested agents", async () => {
  const inner = createPayingAgent({ llmRegion: "us-east-1" });
  const lead = (call: Answer) => ({
    name: "lead",
    llm: scripted([call, "done"]),
    llmRegion: "eu-west-1",
    ...inIreland,
  });
  const handing = lead([toolCallPart("1", "transfer_to_a", { task: mark })]);
  const supervisor = createSupervisor({ ...handing, agents: [inner.agent] });
  await expect(supervisor.invoke(question, { residency })).rejects.toMatchObject(violation);
  const input = z.object({});
  const execute = (_: unknown, { invoke }: { invoke: NodeContext["invoke"] }) => invoke(inner.agent, question);
  const tools = [tool({ name: "ask", description: "Asks", input, execute })];
  const calling = createReactAgent({ ...lead([toolCallPart("1", "ask", {})]), tools });
  await expect(calling.invoke(question, { residency })).rejects.toMatchObject(violation);
  expect(inner.llm.calls).toEqual([]);
});

test("applies the rule to a separate run that a node starts", async () => {
  const storage = new AsyncLocalStorage<unknown>();
  installAsyncContext({ run: (value, body) => storage.run(value, body), get: () => storage.getStore() });
  onTestFinished(() => installAsyncContext(undefined as never));
  const { llm, agent } = createPayingAgent({ llmRegion: "us-east-1", checkpointer: new MemorySaver(inIreland) });
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("node", async () => void (await agent.invoke(question, { threadId: "inner" })))
    .addEdge(START, "node")
    .compile(inIreland);
  await expect(graph.invoke({ text: mark }, { residency })).rejects.toMatchObject(violation);
  expect(llm.calls).toEqual([]);
});

test("rejects a subgraph with a residency rule inside a run without one", async () => {
  const { agent } = createPayingAgent({ llmRegion: "eu-west-1", residency: "eu" }, ["done"]);
  const outer = new StateGraph({ text: Annotation<string>() })
    .addNode("node", async (_, { invoke }) => void (await invoke(agent, question)))
    .addEdge(START, "node");
  await expect(outer.compile(inIreland).invoke({ text: mark })).rejects.toMatchObject(violation);
  await expect(outer.compile({ ...inIreland, residency: "eu" }).invoke({ text: mark })).resolves.toBeDefined();
});

test("does not query a retriever in another region", async () => {
  const queries: string[] = [];
  const retriever = {
    retrieve: (query: string) => {
      queries.push(query);
      return [];
    },
  };
  const llm: LanguageModel = scripted(["nothing"]);
  const agent = (region: string) =>
    createRetrievalAgent({ name: "r", llm, llmRegion: "eu-west-1", retriever, retrieval: { region }, ...inIreland });
  await expect(agent("us-east-1").invoke(question, { residency })).rejects.toMatchObject(violation);
  expect(queries).toEqual([]);
  await agent("eu-north-1").invoke(question, { residency });
  expect(queries).toHaveLength(1);
});

test("caches results only in allowed regions and shares them only between runs with the same rule", async () => {
  class RegionalCache extends InMemoryCache {
    override readonly region: string | null;
    readonly seen: unknown[] = [];

    constructor(region: string | null) {
      super();
      this.region = region;
    }

    override async set(...args: Parameters<InMemoryCache["set"]>): Promise<void> {
      this.seen.push(args[0], new TextDecoder().decode(args[1]));
      await super.set(...args);
    }
  }
  const answers = async (region: string | null) => {
    const cache = new RegionalCache(region);
    let computed = 0;
    const policy = { cachePolicy: { keyFunc: () => "k" } };
    const graph = new StateGraph({ text: Annotation<string>() })
      .addNode("node", ({ text }) => ({ text: `${text} ${++computed}` }), policy)
      .addEdge(START, "node")
      .compile({ ...inIreland, cache });
    const texts: unknown[] = [];
    for (const rule of [{ residency }, { residency }, { residency: "eu-west-1" }, {}])
      texts.push((await graph.invoke({ text: rule.residency ? mark : "free" }, rule)).text);
    return { texts, seen: JSON.stringify(cache.seen) };
  };
  for (const location of [null, "eu-west-1"])
    expect((await answers(location)).texts).toEqual([`${mark} 1`, `${mark} 1`, `${mark} 2`, "free 3"]);
  for (const location of ["us-east-1", ""]) {
    const { texts, seen } = await answers(location);
    expect(texts).toEqual([`${mark} 1`, `${mark} 2`, `${mark} 3`, "free 4"]);
    expect(seen).toContain("free");
    expect(seen).not.toContain(mark);
  }
});
