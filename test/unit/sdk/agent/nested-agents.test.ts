/** Agents that run inside another agent's tool share its budget and usage, and their interrupts reach its caller. */
import { expect, test } from "vitest";
import { z } from "zod";
import {
  type AgentmaticError,
  Command,
  type CompiledGraph,
  createReactAgent,
  END,
  MemorySaver,
  type Message,
  messagesChannel,
  START,
  StateGraph,
  type Tool,
  tool,
} from "../../../../src/mod.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { type Answer, lastToolResults, scripted, toolCallPart } from "./model-helpers.ts";

const userInput = { messages: { role: "user", content: "go" } } as const;
const price = { inputPerMillion: 1e6, outputPerMillion: 1e6 };

/** Creates a tool that delegates to another agent and returns that agent's last message. */
function delegate(name: string, graph: Pick<CompiledGraph, "plan" | "subgraphState">, runs: string[] = []): Tool {
  return tool({
    name,
    description: "Has another agent do it",
    input: z.object({ task: z.string() }),
    execute: async ({ task }, context) => {
      runs.push(task);
      const result = (await context.invoke(graph, { messages: [{ role: "user", content: task }] })) as {
        messages: { content: { text: string }[] }[];
      };
      return result.messages.at(-1)!.content[0]!.text;
    },
  });
}

function createInnerAgent(answers: readonly Answer[], tools: readonly Tool[] = []) {
  const llm = scripted(answers);
  return { llm, graph: createReactAgent({ name: "inner", llm, tools, price }) };
}

test("adds the usage of nested agents to the run's usage", async () => {
  const look = tool({ name: "look", description: "Looks", input: z.object({}), execute: () => "seen" });
  const helper = createInnerAgent([[toolCallPart("i", "look", {})], "found"], [look]);
  const llm = scripted([
    [toolCallPart("1", "help", { task: "a" }), toolCallPart("2", "help", { task: "b" }), toolCallPart("3", "look", {})],
    "done",
  ]);
  const outer = createReactAgent({ name: "outer", llm, tools: [delegate("help", helper.graph), look], price });
  const end = await outer.invoke(userInput);
  expect(lastToolResults(llm.calls[1]!.prompt).map(({ output }) => output)).toMatchObject([
    { value: "found" },
    { value: "found" },
    { value: "seen" },
  ]);
  // The outer agent and both helpers make two calls each, with one input and one output token per call.
  expect(end.usage).toMatchObject({ calls: 6, inputTokens: 6, outputTokens: 6, cost: 12 });
  // The helpers' messages do not appear in the outer conversation.
  expect(end.messages.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "tool", "tool", "assistant"]);
});

test("applies the outer budget to nested agents, and a nested budget only to that agent's usage", async () => {
  const look = tool({ name: "look", description: "Looks", input: z.object({}), execute: () => "seen" });
  const answers = [[toolCallPart("i", "look", {})], [toolCallPart("j", "look", {})], "found"];
  const outcome = async (outer: number, innerTokens?: number) => {
    const llm = scripted(answers);
    const graph = createReactAgent({
      name: "inner",
      llm,
      tools: [look],
      ...(innerTokens ? { budget: { tokens: innerTokens } } : {}),
    });
    const lead = scripted([[toolCallPart("0", "look", {})], [toolCallPart("1", "help", { task: "a" })], "done"]);
    const tools = [look, delegate("help", graph)];
    const agent = createReactAgent({ name: "outer", llm: lead, tools, budget: { tokens: outer } });
    const end = await agent.invoke(userInput).then(
      ({ usage }) => usage.calls,
      (thrown: AgentmaticError) => thrown.code,
    );
    return [llm.calls.length, end];
  };
  // Each call uses two tokens, and four are used before the inner agent starts.
  expect(await outcome(8)).toEqual([2, "BudgetExceeded"]);
  expect(await outcome(100, 6)).toEqual([3, 6]);
  expect(await outcome(100, 4)).toEqual([2, "BudgetExceeded"]);
});

test("fails the run, not just the tool call, when a nested agent exhausts the budget", async () => {
  const look = tool({ name: "look", description: "Looks", input: z.object({}), execute: () => "seen" });
  const helper = createInnerAgent([[toolCallPart("i", "look", {})], "never said"], [look]);
  const llm = scripted([[toolCallPart("1", "help", { task: "a" })], "never asked"]);
  const outer = createReactAgent({ name: "outer", llm, tools: [delegate("help", helper.graph)] });
  // The outer agent's call and the helper's first call use two tokens each, which exhausts the budget.
  await expect(outer.invoke(userInput, { budget: { tokens: 4 } })).rejects.toMatchObject({
    code: "BudgetExceeded",
    details: { used: 4, allowed: 4 },
  });
  expect([llm.calls.length, helper.llm.calls.length]).toEqual([1, 1]);
  expect((await outer.invoke(userInput, { budget: { tokens: 8 } })).usage).toMatchObject({ calls: 4 });
});

test("resets usage for each run of a thread", async () => {
  const llm = scripted(["one", "two"]);
  const agent = createReactAgent({ name: "a", llm, checkpointer: new MemorySaver(), budget: { tokens: 2 } });
  for (let run = 0; run < 2; run++) expect((await agent.invoke(userInput, { threadId: "t" })).usage.calls).toBe(1);
});

test("counts each call of a stateful nested agent once", async () => {
  const memory = createReactAgent({ name: "memory", llm: scripted(["a", "b", "c", "d", "e"]), checkpointer: true });
  const rounds = Array.from({ length: 5 }, (_, round) => [toolCallPart(`${round}`, "help", { task: `${round}` })]);
  const llm = scripted([...rounds, "done"]);
  const options = { name: "outer", llm, tools: [delegate("help", memory)], checkpointer: new MemorySaver() };
  const end = await createReactAgent(options).invoke(userInput, { threadId: "t", budget: { tokens: 22 } });
  expect(end.usage).toMatchObject({ calls: 11, inputTokens: 11, outputTokens: 11 });
});

test("a stateful nested agent appends a new message on each call even without a saver", async () => {
  const agent = createReactAgent({ name: "agent", llm: scripted(["one", "two", "three"]), checkpointer: true });
  const graph = new StateGraph({ messages: messagesChannel<Message>() })
    .addNode("agent", agent)
    .addNode("ask", ({ messages }) => ({ messages: { role: "user", content: `more than ${messages.length}` } }))
    .addEdge(START, "agent")
    .addConditionalEdges("agent", ({ messages }) => (messages.length < 4 ? "ask" : END))
    .addEdge("ask", "agent")
    .compile();
  const two = await graph.invoke(userInput);
  const { messages } = await graph.invoke({ messages: [...two.messages, { role: "user", content: "and?" }] });
  const answers = messages.filter(({ role }) => role === "assistant");
  expect(answers.map(({ content }) => content)).toMatchObject([
    [{ text: "one" }],
    [{ text: "two" }],
    [{ text: "three" }],
  ]);
});

test("propagates a nested interrupt to the caller and resumes it without repeating model calls", async () => {
  const paid: string[] = [];
  const pay = tool({
    name: "pay",
    description: "Pays",
    input: z.object({ sum: z.number() }),
    approval: true,
    execute: ({ sum }, { idempotencyKey }) => {
      paid.push(idempotencyKey);
      return `paid ${sum}`;
    },
  });
  const helper = createInnerAgent([[toolCallPart("i", "pay", { sum: 5 })], "it is paid"], [pay]);
  const llm = scripted([[toolCallPart("1", "help", { task: "a" })], "done"]);
  const runs: string[] = [];
  const saver = new MemorySaver();
  const make = () =>
    createReactAgent({ name: "outer", llm, tools: [delegate("help", helper.graph, runs)], checkpointer: saver, price });
  const { __interrupt__: outcome } = await make().invoke(userInput, { threadId: "t" });
  expect(outcome).toMatchObject([{ value: { type: "approval", tool: "pay", input: { sum: 5 } } }]);
  // An invalid resume value is rejected before it reaches a model.
  await expect(make().invoke(new Command({ resume: "yes" }), { threadId: "t" })).rejects.toMatchObject({
    code: "InvalidArgument",
    message: mentioning("true", "false", "approved"),
  });
  runs.length = 1;
  const end = await make().invoke(new Command({ resume: true }), { threadId: "t" });
  expect(end.messages.at(-1)).toMatchObject({ content: [{ text: "done" }] });
  expect(paid).toHaveLength(1);
  // The tool restarts, while the nested agent resumes from its checkpoint.
  expect(runs).toEqual(["a", "a"]);
  expect(helper.llm.calls).toHaveLength(2);
  expect(llm.calls).toHaveLength(2);
  expect(lastToolResults(llm.calls[1]!.prompt)).toMatchObject([{ output: { value: "it is paid" } }]);
});

test("reports a nested agent's failure to the outer model as a tool error", async () => {
  const helper = createInnerAgent([]);
  const llm = scripted([[toolCallPart("1", "help", { task: "a" })], "done"]);
  await createReactAgent({ name: "outer", llm, tools: [delegate("help", helper.graph)] }).invoke(userInput);
  expect(lastToolResults(llm.calls[1]!.prompt)).toMatchObject([
    {
      output: {
        type: "error-text",
        value: mentioning('"inner"', '"agent"', '"scripted"'),
      },
    },
  ]);
});

test("a failing subgraph that a tool does not await causes no unhandled rejection", async () => {
  const broken = createReactAgent({ name: "broken", llm: { ...scripted([]), doGenerate: () => Promise.reject("no") } });
  const unhandled: unknown[] = [];
  const onUnhandled = (reason: unknown) => void unhandled.push(reason);
  process.on("unhandledRejection", onUnhandled);
  try {
    let later: Promise<unknown> = Promise.resolve();
    const forget = tool({
      name: "forget",
      description: "Starts a graph without awaiting it",
      input: z.object({}),
      execute: (_input, context) => {
        void context.invoke(broken, userInput);
        later = new Promise((resolve) => setImmediate(() => resolve(void context.invoke(broken, userInput))));
        return "began";
      },
    });
    const llm = scripted([[toolCallPart("1", "forget", {})], "done"]);
    expect((await createReactAgent({ name: "a", llm, tools: [forget] }).invoke(userInput)).messages).toHaveLength(4);
    await later;
    // Node reports unhandled rejections after the microtask queue has drained.
    await new Promise((resolve) => setImmediate(() => setImmediate(resolve)));
    expect(unhandled).toEqual([]);
  } finally {
    process.off("unhandledRejection", onUnhandled);
  }
});
