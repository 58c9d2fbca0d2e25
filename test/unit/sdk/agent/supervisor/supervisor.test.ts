import { expect, test } from "vitest";
import { z } from "zod";
import {
  Agent,
  Command,
  createReactAgent,
  MemorySaver,
  messagesChannel,
  START,
  StateGraph,
  tool,
  type WithId,
} from "../../../../../src/mod.ts";
import { keywordRetriever } from "../../../../../src/sdk/agent/retrieval/keyword-retriever.ts";
import { createRetrievalAgent } from "../../../../../src/sdk/agent/retrieval/retrieval-agent.ts";
import { createSupervisor, type SupervisorOptions } from "../../../../../src/sdk/agent/supervisor/supervisor.ts";
import { MemoryStore } from "../../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { errorWith, invalidField, type Mention, mentioning } from "../../../../support/error-matchers.ts";
import { type Answer, lastToolResults, scripted, toolCallPart } from "../model-helpers.ts";

interface TestMessage<Content = unknown> extends WithId {
  readonly role: string;
  readonly content: Content;
}

const question = { messages: { role: "user", content: "go" } } as const;
const task = (text: string) => ({ task: text });

/** Creates an agent whose model returns `answers`. */
function createWorker(name: string, answers: readonly Answer[], tools: NonNullable<SupervisorOptions["tools"]> = []) {
  const llm = scripted(answers);
  return { llm, graph: createReactAgent({ name, llm, tools }) };
}

/** Returns the tool outputs at the end of the prompt of the given model call. */
function toolOutputsAt(llm: ReturnType<typeof scripted>, call: number): unknown[] {
  return lastToolResults(llm.calls[call]!.prompt).map(({ output }) => output);
}

test("sends an agent only its task and returns its last message to the supervisor", async () => {
  const add = tool({
    name: "add",
    description: "Adds",
    input: z.object({ a: z.number(), b: z.number() }),
    execute: ({ a, b }) => a + b,
  });
  const mathematician = createWorker("mathematician", [[toolCallPart("1", "add", { a: 2, b: 3 })], "It is 5."], [add]);
  const llm = scripted([[toolCallPart("c", "transfer_to_mathematician", task("2 + 3?"))], "Five."]);
  const graph = createSupervisor({
    name: "lead",
    llm,
    system: "You lead.",
    agents: [{ graph: mathematician.graph, description: "Good at sums." }],
  });
  const result = await graph.invoke(question);
  expect(llm.calls[0]!.prompt[0]).toEqual({ role: "system", content: "You lead." });
  expect(llm.calls[0]!.tools).toMatchObject([
    {
      name: "transfer_to_mathematician",
      description: "Good at sums.",
      inputSchema: { properties: { task: { type: "string" } }, required: ["task"] },
    },
  ]);
  expect(mathematician.llm.calls[0]!.prompt).toEqual([{ role: "user", content: [{ type: "text", text: "2 + 3?" }] }]);
  expect(toolOutputsAt(llm, 1)).toEqual([{ type: "text", value: "It is 5." }]);
  expect(result.messages.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "assistant"]);
  expect(result.messages.at(-1)).toMatchObject({ content: [{ text: "Five." }] });
  expect(result.usage).toMatchObject({ calls: 4, inputTokens: 4, outputTokens: 4 });
});

test("runs delegated agents in parallel and returns their results in call order", async () => {
  const names = ["north", "east", "south", "west"];
  let started = 0;
  let open: () => void = () => undefined;
  const all = new Promise<void>((resolve) => {
    open = resolve;
  });
  const agents = names.map((name) => {
    // This barrier opens only if all agents run at the same time.
    const llm = scripted([`${name} is done`], async () => {
      if (++started === names.length) open();
      await all;
    });
    return createReactAgent({ name, llm });
  });
  const llm = scripted([names.map((name) => toolCallPart(name, `transfer_to_${name}`, task(name))), "done"]);
  const result = await createSupervisor({ name: "lead", llm, agents }).invoke(question);
  expect(toolOutputsAt(llm, 1)).toEqual(names.map((name) => ({ type: "text", value: `${name} is done` })));
  expect(result.usage).toMatchObject({ calls: 6, inputTokens: 6 });
});

test("runs several tasks of the same agent in parallel", async () => {
  const llm = scripted([
    [toolCallPart("1", "transfer_to_echo", task("a")), toolCallPart("2", "transfer_to_echo", task("b"))],
    ".",
  ]);
  const echo = new StateGraph({ messages: messagesChannel<TestMessage<string>>() })
    .addNode("echo", ({ messages }) => ({ messages: { role: "ai", content: `${messages.at(-1)!.content}!` } }))
    .addEdge(START, "echo")
    .compile({ name: "echo" });
  await createSupervisor({ name: "lead", llm, agents: [echo] }).invoke(question);
  expect(toolOutputsAt(llm, 1)).toEqual([
    { type: "text", value: "a!" },
    { type: "text", value: "b!" },
  ]);
});

test("returns all of an agent's messages and tool calls with full_history", async () => {
  const look = tool({
    name: "look",
    description: "Looks",
    input: z.object({ at: z.string() }),
    execute: () => ({ n: 1 }),
  });
  const steps: Answer[] = [[{ type: "text", text: "I look." }, toolCallPart("1", "look", { at: "x" })], "It is one."];
  const { graph } = createWorker("scout", steps, [look]);
  const llm = scripted([[toolCallPart("c", "transfer_to_scout", task("look at x"))], "done"]);
  await createSupervisor({ name: "lead", llm, agents: [graph], outputMode: "full_history" }).invoke(question);
  expect(toolOutputsAt(llm, 1)).toEqual([
    {
      type: "text",
      value: 'assistant: I look.\n\ncalls look: {"at":"x"}\n\nlook gave: {"n":1}\n\nassistant: It is one.',
    },
  ]);
});

test("reports an unknown agent, a missing task and an agent's failure to the model", async () => {
  const broken = createReactAgent({ name: "broken", llm: scripted([]) });
  const clock = tool({ name: "clock", description: "Tells the time", input: z.object({}), execute: () => "noon" });
  const llm = scripted([
    [
      toolCallPart("1", "transfer_to_nobody", task("x")),
      toolCallPart("2", "transfer_to_broken", {}),
      toolCallPart("3", "transfer_to_broken", task("x")),
      toolCallPart("4", "clock", {}),
    ],
    "I give up.",
  ]);
  const result = await createSupervisor({ name: "lead", llm, agents: [broken], tools: [clock] }).invoke(question);
  expect(toolOutputsAt(llm, 1)).toEqual([
    {
      type: "error-text",
      value: mentioning('"transfer_to_nobody"', "transfer_to_broken", "clock"),
    },
    { type: "error-text", value: expect.stringMatching(/^input\.task: /) },
    { type: "error-text", value: mentioning('"broken"', '"agent"', '"scripted"') },
    { type: "text", value: "noon" },
  ]);
  expect(result.messages.at(-1)).toMatchObject({ content: [{ text: "I give up." }] });
});

test("accepts an Agent, a retrieval agent and a renamed graph as agents", async () => {
  const plain = Agent.builder("plain")
    .llm(scripted(["plain words"]))
    .build();
  const retriever = keywordRetriever([{ id: "tea", text: "Tea is hot." }]);
  const library = createRetrievalAgent({ name: "library", llm: scripted(["Hot [1]."]), retriever });
  const { graph } = createWorker("original", ["renamed"]);
  const llm = scripted([
    [
      toolCallPart("1", "transfer_to_plain", task("x")),
      toolCallPart("2", "transfer_to_library", task("Is tea hot?")),
      toolCallPart("3", "transfer_to_the_other_one", task("x")),
    ],
    "done",
  ]);
  const agents = [plain, library, { graph, name: "the other one" }];
  const result = await createSupervisor({ name: "lead", llm, agents }).invoke(question);
  expect(toolOutputsAt(llm, 1)).toEqual(
    ["plain words", "Hot [1].", "renamed"].map((value) => ({ type: "text", value })),
  );
  expect(result.usage.calls).toBe(5);
});

/** Builds `depth` nested supervisors above one agent that answers "bottom". */
function nestSupervisors(depth: number, options: Partial<SupervisorOptions> = {}) {
  let graph: SupervisorOptions["agents"][number] = createWorker("digger", ["bottom"]).graph;
  let name = "digger";
  for (let level = depth; level >= 1; level--) {
    const llm = scripted([[toolCallPart(`c${level}`, `transfer_to_${name}`, task("dig"))], `level ${level}`]);
    const maxDepth = level === 1 ? {} : { maxDepth: 32 };
    graph = createSupervisor({ name: `boss${level}`, llm, agents: [graph], ...maxDepth, ...options });
    name = `boss${level}`;
  }
  return graph as ReturnType<typeof createSupervisor>;
}

test("sums usage across nested supervisors", async () => {
  const result = await nestSupervisors(3).invoke(question);
  expect(result.messages.at(-1)).toMatchObject({ content: [{ text: "level 1" }] });
  expect(result.messages[2]).toMatchObject({ content: [{ output: { type: "text", value: "level 2" } }] });
  expect(result.usage).toMatchObject({ calls: 7, inputTokens: 7, outputTokens: 7 });
});

test("rejects nesting deeper than maxDepth at build time and reports the path", async () => {
  const expectInvalid = (make: () => unknown, field: string, ...mentions: Mention[]) =>
    expect(make).toThrow(invalidField(field, ...mentions));
  expectInvalid(() => nestSupervisors(4), "agents[0]", "boss1 > boss2 > boss3 > boss4", "maxDepth");
  expectInvalid(() => nestSupervisors(2, { maxDepth: 1 }), "agents[0]", "boss1 > boss2", "maxDepth");
  // A supervisor wrapped in a custom graph also counts.
  const parent = new StateGraph({ messages: messagesChannel<TestMessage>() })
    .addNode("inner", nestSupervisors(1))
    .addEdge(START, "inner")
    .compile({ name: "around" });
  const llm = scripted([]);
  expectInvalid(
    () => createSupervisor({ name: "lead", llm, agents: [createWorker("a", []).graph, parent], maxDepth: 1 }),
    "agents[1]",
    "lead > inner",
    "maxDepth",
  );
  expect(() => nestSupervisors(4, { maxDepth: 4 })).not.toThrow();
});

test("stops circular delegation at maxDepth and reports it to the model", async () => {
  const outputs: unknown[] = [];
  const llm = scripted([[toolCallPart("c", "transfer_to_loop", task("again"))], "enough"], ({ prompt }) => {
    const [first] = lastToolResults(prompt);
    if (first) outputs.push(first.output);
  });
  const loop = new StateGraph({ messages: messagesChannel<TestMessage>() })
    .addNode("call", async (_state, context) => {
      const { messages } = (await context.invoke(lead, question)) as { messages: TestMessage[] };
      return { messages: { role: "assistant", content: messages.at(-1)!.content } };
    })
    .addEdge(START, "call")
    .compile({ name: "loop" });
  const lead = createSupervisor({ name: "lead", llm, agents: [loop] });
  const result = await lead.invoke(question);
  expect(outputs[0]).toEqual({
    type: "error-text",
    value: mentioning("loop > call > loop > call > loop > call", "maxDepth", 3),
  });
  expect(outputs.slice(1)).toEqual(Array(3).fill({ type: "text", value: "enough" }));
  expect(result.messages.at(-1)).toMatchObject({ content: [{ text: "enough" }] });
});

test("does not mistake a parent node with an agent's name for circular delegation", async () => {
  const llm = scripted([[toolCallPart("c", "transfer_to_digger", task("dig"))], "done"]);
  const lead = createSupervisor({ name: "lead", llm, agents: [createWorker("digger", ["dug"]).graph], maxDepth: 1 });
  const parent = new StateGraph({ messages: messagesChannel<TestMessage>() })
    .addNode("digger", lead)
    .addEdge(START, "digger")
    .compile();
  await parent.invoke({ messages: [{ role: "user", content: "go" }] });
  expect(toolOutputsAt(llm, 1)).toEqual([{ type: "text", value: "dug" }]);
});

test("asks the model to answer after maxRounds and fails if it keeps delegating", async () => {
  const handOff = (id: number) => [toolCallPart(String(id), "transfer_to_helper", task("more"))];
  const helper = new StateGraph({ messages: messagesChannel<TestMessage<string>>() })
    .addNode("help", () => ({ messages: { role: "assistant", content: "helped" } }))
    .addEdge(START, "help")
    .compile({ name: "helper" });
  const build = (answers: readonly Answer[], more = {}) => {
    const llm = scripted(answers);
    return { llm, graph: createSupervisor({ name: "lead", llm, agents: [helper], maxRounds: 2, ...more }) };
  };
  const good = build([handOff(1), handOff(2), handOff(3), "well then"]);
  const { messages } = await good.graph.invoke(question);
  expect(messages.at(-1)).toMatchObject({ content: [{ text: "well then" }] });
  expect([1, 2, 3].map((call) => toolOutputsAt(good.llm, call))).toEqual([
    [{ type: "text", value: "helped" }],
    [{ type: "text", value: "helped" }],
    [{ type: "error-text", value: mentioning(2, "maxRounds") }],
  ]);
  await expect(build([handOff(1), handOff(2), handOff(3), handOff(4)]).graph.invoke(question)).rejects.toMatchObject({
    code: "NodeFailed",
    cause: errorWith("StepLimit", { maxRounds: 2 }, '"lead"', 4),
  });
  // Rounds are counted per user message, and the default step limit allows all of them.
  const thread = build([handOff(1), handOff(2), "one", handOff(3), handOff(4), "two"], {
    checkpointer: new MemorySaver(),
  });
  await thread.graph.invoke(question, { threadId: "t" });
  const second = await thread.graph.invoke(question, { threadId: "t" });
  expect(second.messages.at(-1)).toMatchObject({ content: [{ text: "two" }] });
  const long = build([...Array.from({ length: 20 }, (_, id) => handOff(id)), "done"], { maxRounds: 20 });
  await expect(long.graph.invoke(question)).resolves.toBeDefined();
});

/** Builds one process's copy of a team in which two of three agents need approval. */
function createTeam(store: MemoryStore) {
  const ran: string[] = [];
  const buy = tool({
    name: "buy",
    description: "Buys",
    input: z.object({ what: z.string() }),
    approval: true,
    execute: ({ what }) => {
      ran.push(what);
      return `bought ${what}`;
    },
  });
  const buyer = (name: string, what: string) =>
    createWorker(name, [[toolCallPart(name, "buy", { what })], `${name} has it`], [buy]);
  const [baker, butcher, clerk] = [buyer("baker", "bread"), buyer("butcher", "meat"), createWorker("clerk", ["noted"])];
  const names = ["baker", "butcher", "clerk"];
  const llm = scripted([names.map((name) => toolCallPart(name, `transfer_to_${name}`, task("work"))), "all done"]);
  const saver = new MemorySaver({ store });
  const agents = [baker.graph, butcher.graph, clerk.graph];
  const graph = createSupervisor({ name: "shop", llm, agents, checkpointer: saver });
  return { ran, llm, graph, models: [baker.llm, butcher.llm, clerk.llm] };
}

test("collects the interrupts of parallel agents and resumes each by ID in another process", async () => {
  const store = new MemoryStore();
  const first = createTeam(store);
  const stopped = await first.graph.invoke(question, { threadId: "t" });
  const open = stopped.__interrupt__!;
  expect(open.map(({ value }) => value)).toMatchObject([
    { type: "approval", tool: "buy", input: { what: "bread" } },
    { type: "approval", tool: "buy", input: { what: "meat" } },
  ]);
  const second = createTeam(store);
  const half = await second.graph.invoke(new Command({ resume: { [open[1]!.id]: true } }), { threadId: "t" });
  expect(half.__interrupt__).toMatchObject([{ id: open[0]!.id }]);
  expect(second.ran).toEqual(["meat"]);
  const third = createTeam(store);
  const denial = { approved: false, reason: "no bread today" };
  const end = await third.graph.invoke(new Command({ resume: { [open[0]!.id]: denial } }), { threadId: "t" });
  expect(end.messages.at(-1)).toMatchObject({ content: [{ text: "all done" }] });
  expect(third.ran).toEqual([]);
  expect(lastToolResults(third.models[0]!.calls[0]!.prompt)).toMatchObject([{ output: { reason: "no bread today" } }]);
  // Finished model calls were not repeated.
  expect([first, second, third].map(({ models }) => models.map(({ calls }) => calls.length))).toEqual([
    [1, 1, 1],
    [0, 1, 0],
    [1, 0, 0],
  ]);
  expect(third.llm.calls).toHaveLength(1);
});

test.each([
  ["first", ["clerk", "writer"]],
  ["last", ["writer", "clerk"]],
])("a resumed run reports only its own usage if the interrupted agent is called %s", async (_place, order) => {
  const pay = tool({ name: "pay", description: "Pays", input: z.object({}), approval: true, execute: () => "paid" });
  const clerk = createReactAgent({
    name: "clerk",
    llm: scripted([[toolCallPart("p", "pay", {})], "Paid."]),
    tools: [pay],
  });
  const writer = createReactAgent({ name: "writer", llm: scripted(["text"]) });
  const llm = scripted([order.map((name, n) => toolCallPart(String(n), `transfer_to_${name}`, { task: "x" })), "done"]);
  const graph = createSupervisor({ name: "s", llm, agents: [clerk, writer], checkpointer: new MemorySaver() });
  await graph.invoke(question, { threadId: "t" });
  const { usage } = await graph.invoke(new Command({ resume: true }), { threadId: "t" });
  // Only the final responses of the clerk and the supervisor count.
  expect(usage).toMatchObject({ calls: 2 });
});

test("applies one budget to all nested supervisors and agents", async () => {
  const build = () => {
    const digger = createWorker("digger", ["bottom"]);
    const inner = scripted([[toolCallPart("b", "transfer_to_digger", task("dig"))], "inner"]);
    const lead = createSupervisor({ name: "inner", llm: inner, agents: [digger.graph] });
    const outer = scripted([[toolCallPart("a", "transfer_to_inner", task("dig"))], "outer"]);
    return { graph: createSupervisor({ name: "outer", llm: outer, agents: [lead] }), inner, outer, digger };
  };
  // Each call uses two tokens, so the budget allows three calls.
  const { graph, inner, outer, digger } = build();
  await expect(graph.invoke(question, { budget: { tokens: 6 } })).rejects.toMatchObject({
    code: "BudgetExceeded",
    details: { kind: "tokens", used: 6, allowed: 6 },
  });
  expect([outer, inner, digger.llm].map(({ calls }) => calls.length)).toEqual([1, 1, 1]);
  await expect(build().graph.invoke(question, { budget: { tokens: 11 } })).resolves.toMatchObject({
    usage: { inputTokens: 5, outputTokens: 5 },
  });
});

test("streams agent updates with their namespace and exposes the state of interrupted agents", async () => {
  const { graph } = createTeam(new MemoryStore());
  const seen: unknown[] = [];
  for await (const [path, update] of graph.stream(question, {
    threadId: "t",
    streamMode: "updates",
    subgraphs: true,
  }) as AsyncIterable<[string[], Record<string, unknown>]>) {
    seen.push([path.map((segment) => segment.replace(/:.*/, "")), Object.keys(update)]);
  }
  expect(seen).toEqual(
    expect.arrayContaining([
      [[], ["supervisor"]],
      [["baker"], ["agent"]],
      [["clerk"], ["agent"]],
      [[], ["__interrupt__"]],
    ]),
  );
  const state = await graph.getState({ threadId: "t" }, { subgraphs: true });
  const inside = state!.tasks.map(({ name, state: inner }) => [name, inner && "values" in inner && inner.next]);
  expect(inside).toEqual([
    ["baker", ["tools"]],
    ["butcher", ["tools"]],
    ["clerk", expect.anything()],
  ]);
});

test("a stateful agent takes one task at a time and keeps its history", async () => {
  const memory = createReactAgent({ name: "memory", llm: scripted(["first", "second"]), checkpointer: true });
  const llm = scripted([
    [toolCallPart("1", "transfer_to_memory", task("a")), toolCallPart("2", "transfer_to_memory", task("b"))],
    [toolCallPart("3", "transfer_to_memory", task("a"))],
    "done",
  ]);
  const checkpointer = new MemorySaver();
  const options = { name: "lead", llm, agents: [memory], outputMode: "full_history", checkpointer } as const;
  await createSupervisor(options).invoke(question, { threadId: "t" });
  expect(toolOutputsAt(llm, 1)).toEqual([
    { type: "text", value: "assistant: first" },
    { type: "error-text", value: mentioning('"memory"') },
  ]);
  expect(toolOutputsAt(llm, 2)).toEqual([{ type: "text", value: "assistant: second" }]);
});

test("truncates a long agent response and substitutes a notice for an empty one", async () => {
  const say = (name: string, content: unknown) =>
    new StateGraph({ messages: messagesChannel<TestMessage>() })
      .addNode("say", () => ({ messages: { role: "assistant", content } }))
      .addEdge(START, "say")
      .compile({ name });
  const agents = [say("long", `${"x".repeat(300_000)}end`), say("mute", [])];
  const llm = scripted([
    [toolCallPart("1", "transfer_to_long", task("x")), toolCallPart("2", "transfer_to_mute", task("x"))],
    ".",
  ]);
  await createSupervisor({ name: "lead", llm, agents, contextWindow: { maxToolOutputChars: Infinity } }).invoke(
    question,
  );
  const [long, mute] = toolOutputsAt(llm, 1) as { value: string }[];
  expect([long!.value.length, long!.value.slice(0, 2), long!.value.slice(-3)]).toEqual([200_001, "…x", "end"]);
  expect(mute).toEqual({ type: "text", value: expect.stringMatching(/\w/) });
});

test("rejects invalid options and names the field", () => {
  const llm = scripted([]);
  const a = createWorker("a", []).graph;
  const expectInvalid = (options: object, field: string, ...mentions: Mention[]) =>
    expect(() => createSupervisor({ name: "lead", llm, agents: [a], ...options } as SupervisorOptions)).toThrow(
      invalidField(field, ...mentions),
    );
  const unnamed = new StateGraph({ messages: messagesChannel() })
    .addNode("n", () => ({}))
    .addEdge(START, "n")
    .compile();
  const withoutMessages = new StateGraph({ n: messagesChannel() }).addNode("n", () => ({})).addEdge(START, "n");
  expectInvalid({ name: "" }, "name");
  expectInvalid({ llm: "gpt" }, "llm");
  expectInvalid({ agents: [] }, "agents");
  expectInvalid({ agents: undefined }, "agents");
  expectInvalid({ agents: [a, {}] }, "agents[1]");
  expectInvalid({ agents: [a, unnamed] }, "agents[1].name");
  expectInvalid({ agents: [a, { graph: createWorker("a", []).graph }] }, "agents[1].name", '"a"');
  expectInvalid(
    {
      agents: [
        { graph: a, name: "x y" },
        { graph: a, name: "x_y" },
      ],
    },
    "agents[1].name",
    '"x y"',
  );
  expectInvalid({ agents: [{ graph: a, name: "tools" }] }, "agents[0].name", '"tools"');
  expectInvalid({ agents: [{ graph: a, name: "x".repeat(60) }] }, "agents[0].name", 64);
  expectInvalid({ agents: [{ graph: a, description: "" }] }, "agents[0].description");
  expectInvalid({ agents: [withoutMessages.compile({ name: "w" })] }, "agents[0]", '"w"', '"messages"');
  expectInvalid({ outputMode: "all" }, "outputMode");
  expectInvalid({ maxDepth: 0 }, "maxDepth");
  expectInvalid({ maxRounds: 0 }, "maxRounds");
  expectInvalid({ tools: [{}] }, "tools[0]");
  expectInvalid({ budget: { cost: -1 } }, "budget.cost");
  const clash = tool({ name: "transfer_to_a", description: "x", input: z.object({}), execute: () => "" });
  expectInvalid({ tools: [clash] }, "tools[0].name", '"transfer_to_a"', '"a"');
});
