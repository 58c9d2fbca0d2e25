import { expect, test } from "vitest";
import { z } from "zod";
import { AgentmaticError, Command, createReactAgent, MemorySaver, type Tool, tool } from "../../../../src/mod.ts";
import { errorWith, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { generateResult, lastToolResults, scripted, toolCallPart } from "./model-helpers.ts";

const city = z.object({ city: z.string() });
const weather = tool({
  name: "weather",
  description: "The weather of a city",
  input: city,
  execute: ({ city }) => ({ city, degrees: city.length }),
});

/** Runs an agent that makes `calls` in parallel, and returns the results that its model receives. */
async function runToolCalls(tools: readonly Tool[], ...calls: Parameters<typeof toolCallPart>[]) {
  const llm = scripted([calls.map((call) => toolCallPart(...call)), "done"]);
  const result = await createReactAgent({ name: "a", llm, tools }).invoke({
    messages: { role: "user", content: "go" },
  });
  expect(result.messages.at(-1)).toMatchObject({ role: "assistant", content: [{ type: "text", text: "done" }] });
  return lastToolResults(llm.calls[1]!.prompt).map(({ toolCallId, output }) => [toolCallId, output]);
}

test("the model sees the system prompt, the conversation and the tools as JSON Schema", async () => {
  const llm = scripted(["hello"]);
  const agent = createReactAgent({ name: "a", llm, tools: [weather], system: "Be brief." });
  const result = await agent.invoke({ messages: [{ role: "user", content: "hi", id: "m1" }] });
  expect(result.messages).toEqual([
    { role: "user", content: [{ type: "text", text: "hi" }], id: "m1" },
    { role: "assistant", content: [{ type: "text", text: "hello" }], id: expect.stringMatching(/\|agent$/) },
  ]);
  expect(llm.calls).toHaveLength(1);
  expect(llm.calls[0]!.prompt).toEqual([
    { role: "system", content: "Be brief." },
    { role: "user", content: [{ type: "text", text: "hi" }] },
  ]);
  expect(llm.calls[0]!.tools).toMatchObject([
    {
      type: "function",
      name: "weather",
      description: "The weather of a city",
      inputSchema: { type: "object", properties: { city: { type: "string" } }, required: ["city"] },
    },
  ]);
});

test("omits tools and toolChoice if the agent has no tools", async () => {
  const llm = scripted(["hello"]);
  await createReactAgent({ name: "a", llm }).invoke({ messages: { role: "user", content: "hi" } });
  expect(llm.calls[0]).not.toHaveProperty("tools");
  expect(llm.calls[0]).not.toHaveProperty("toolChoice");
});

test("runs tool calls in parallel and returns their results in call order", async () => {
  const quickFinished = Promise.withResolvers<void>();
  const order: string[] = [];
  const slow = tool({
    name: "slow",
    description: "Waits for the other",
    input: z.object({}),
    execute: async () => {
      await quickFinished.promise;
      order.push("slow");
      return "slow";
    },
  });
  const quick = tool({
    name: "quick",
    description: "Lets the other go",
    input: z.object({}),
    execute: () => {
      order.push("quick");
      quickFinished.resolve();
      return "quick";
    },
  });
  expect(await runToolCalls([slow, quick], ["1", "slow", {}], ["2", "quick", {}])).toEqual([
    ["1", { type: "text", value: "slow" }],
    ["2", { type: "text", value: "quick" }],
  ]);
  expect(order).toEqual(["quick", "slow"]);
});

test("reports a tool's error to the model", async () => {
  const fail = tool({
    name: "fail",
    description: "Fails",
    input: z.object({ how: z.string() }),
    execute: ({ how }) => {
      if (how === "string") throw "just text";
      if (how === "long") throw new Error("x".repeat(10_000));
      // An error from a tool must not be mistaken for a store error, even if it has a store error's code.
      throw new AgentmaticError("FencedOut", "out of stock");
    },
  });
  const results = await runToolCalls(
    [fail],
    ["1", "fail", { how: "" }],
    ["2", "fail", { how: "string" }],
    ["3", "fail", { how: "long" }],
  );
  expect(results.slice(0, 2)).toEqual([
    ["1", { type: "error-text", value: "out of stock" }],
    ["2", { type: "error-text", value: mentioning("just text") }],
  ]);
  expect((results[2]![1] as { value: string }).value).toHaveLength(2_001);
});

test("reports invalid tool input with its path and does not run the tool", async () => {
  let runs = 0;
  const nested = tool({
    name: "nested",
    description: "Takes a list",
    input: z.object({ items: z.array(z.object({ n: z.number() })) }),
    execute: () => {
      runs++;
    },
  });
  const results = await runToolCalls(
    [nested],
    ["1", "nested", { items: [{ n: 1 }, { n: "two" }] }],
    ["2", "nested", '{"items": [}'],
    ["3", "nested", ""],
    ["4", "nested", '"text"'],
  );
  expect(results.map(([, output]) => output)).toEqual([
    { type: "error-text", value: expect.stringMatching(/^input\.items\[1\]\.n: .*number/) },
    { type: "error-text", value: mentioning("input:", "JSON") },
    { type: "error-text", value: expect.stringMatching(/^input\.items: /) },
    { type: "error-text", value: expect.stringMatching(/^input: .*object/) },
  ]);
  expect(runs).toBe(0);
});

test("stores malformed tool input verbatim but sends the model an empty object", async () => {
  const llm = scripted([[toolCallPart("1", "weather", "{oops")], "done"]);
  const result = await createReactAgent({ name: "a", llm, tools: [weather] }).invoke({
    messages: { role: "user", content: "go" },
  });
  expect(result.messages[1]).toMatchObject({ content: [{ type: "tool-call", input: "{oops" }] });
  expect(llm.calls[1]!.prompt[1]).toEqual({
    role: "assistant",
    content: [{ type: "tool-call", toolCallId: "1", toolName: "weather", input: {} }],
  });
});

test("replaces non-object tool input with an empty object in the prompt", async () => {
  const llm = scripted([[toolCallPart("1", "weather", "null"), toolCallPart("2", "weather", "7")], "done"]);
  await createReactAgent({ name: "a", llm, tools: [weather] }).invoke({ messages: { role: "user", content: "go" } });
  const sent = llm.calls[1]!.prompt[1]!.content as readonly { input: unknown }[];
  expect(sent.map(({ input }) => input)).toEqual([{}, {}]);
  expect(lastToolResults(llm.calls[1]!.prompt)).toMatchObject([
    { output: { type: "error-text", value: expect.stringMatching(/^input: .*object/) } },
    { output: { type: "error-text" } },
  ]);
});

test("drops an empty text part unless it has provider metadata", async () => {
  const empty = { type: "text", text: "" } as const;
  const signed = { ...empty, providerMetadata: { test: { signature: "s" } } };
  const llm = scripted([[empty, signed, toolCallPart("1", "weather", { city: "Oslo" })], [empty]]);
  const result = await createReactAgent({ name: "a", llm, tools: [weather] }).invoke({
    messages: { role: "user", content: "go" },
  });
  expect(result.messages[1]).toMatchObject({
    content: [{ providerOptions: signed.providerMetadata }, { toolCallId: "1" }],
  });
  expect(result.messages[3]).toMatchObject({ content: [] });
});

test("reports an unknown tool and lists the available ones", async () => {
  expect(await runToolCalls([weather], ["1", "wether", {}])).toEqual([
    ["1", { type: "error-text", value: mentioning('"wether"', "weather") }],
  ]);
  expect(await runToolCalls([], ["1", "weather", {}])).toEqual([
    ["1", { type: "error-text", value: mentioning('"weather"') }],
  ]);
});

test("passes the validated input and the call's context to a tool", async () => {
  const seen: unknown[] = [];
  const spy = tool({
    name: "spy",
    description: "Looks around",
    input: z.object({ n: z.string().transform(Number) }),
    jsonSchema: { type: "object" },
    execute: (input, { runId, threadId, toolCallId, idempotencyKey, signal }) => {
      seen.push([input, runId, threadId, toolCallId, idempotencyKey, signal.aborted]);
    },
  });
  const llm = scripted([[toolCallPart("1", "spy", { n: "7" }), toolCallPart("2", "spy", { n: "8" })], "done"]);
  const agent = createReactAgent({ name: "a", llm, tools: [spy], checkpointer: new MemorySaver() });
  await agent.invoke({ messages: { role: "user", content: "go" } }, { threadId: "t", runId: "r" });
  expect(seen).toEqual([
    [{ n: 7 }, "r", "t", "1", "t/r.1|tools#0/1", false],
    [{ n: 8 }, "r", "t", "2", "t/r.1|tools#1/2", false],
  ]);
  expect(lastToolResults(llm.calls[1]!.prompt).map(({ output }) => output)).toEqual([
    { type: "json", value: null },
    { type: "json", value: null },
  ]);
});

test("fails the run with the path of a tool result that JSON cannot represent", async () => {
  const bad = tool({
    name: "bad",
    description: "Returns a Map",
    input: z.object({}),
    execute: () => ({ rows: [{ at: new Date(0), missing: undefined }, { tags: new Map() }] }),
  });
  const error = await runToolCalls([bad], ["1", "bad", {}]).catch((thrown: Error) => thrown);
  expect(error).toMatchObject({ code: "NodeFailed", details: { node: "tools" } });
  expect((error as Error).message).toEqual(mentioning('"bad"', "result.rows[1].tags", "Map"));
});

test("sends a bigint, NaN or an infinity in a tool result as text", async () => {
  const result = { id: 2n ** 64n, ratios: [0 / 0, 1 / 0, -1 / 0, 0.5] };
  const sums = tool({ name: "sums", description: "Sums", input: z.object({}), execute: () => result });
  const llm = scripted([[toolCallPart("1", "sums", {})], "Done"]);
  const { messages } = await createReactAgent({ name: "a", llm, tools: [sums] }).invoke({
    messages: { role: "user", content: "go" },
  });
  const value = { id: "18446744073709551616", ratios: ["NaN", "Infinity", "-Infinity", 0.5] };
  expect(messages[2]?.content).toMatchObject([{ output: { type: "json", value } }]);
});

test("a model that never stops is stopped by the step limit", async () => {
  const llm = scripted(
    Array.from({ length: 10 }, (_, turn) => [toolCallPart(`c${turn}`, "weather", { city: "Oslo" })]),
  );
  const agent = createReactAgent({ name: "a", llm, tools: [weather], maxSteps: 5 });
  await expect(agent.invoke({ messages: { role: "user", content: "go" } })).rejects.toMatchObject({
    code: "StepLimit",
  });
  expect(llm.calls).toHaveLength(3);
});

test("fails if one response has more tool calls than the limit", async () => {
  const calls = Array.from({ length: 129 }, (_, index) => toolCallPart(String(index), "weather", { city: "Oslo" }));
  const agent = createReactAgent({ name: "a", llm: scripted([calls]), tools: [weather] });
  await expect(agent.invoke({ messages: { role: "user", content: "go" } })).rejects.toMatchObject({
    code: "NodeFailed",
    details: { node: "agent" },
    cause: errorWith("ResourceExhausted", {}, 129, 128),
  });
});

test("fails the run on a model error and names the graph and node", async () => {
  const llm = scripted([]);
  const agent = createReactAgent({ name: "a", llm });
  await expect(agent.invoke({ messages: { role: "user", content: "go" } })).rejects.toMatchObject({
    code: "NodeFailed",
    details: { node: "agent" },
    message: mentioning('"a"', '"scripted"'),
  });
});

test("aborts the model call when the run is cancelled", async () => {
  const called = Promise.withResolvers<AbortSignal>();
  const llm = scripted(["never"], async ({ abortSignal }) => {
    called.resolve(abortSignal!);
    await new Promise((_, reject) => abortSignal!.addEventListener("abort", () => reject(new Error("aborted"))));
  });
  const cancel = new AbortController();
  const running = createReactAgent({ name: "a", llm }).invoke(
    { messages: { role: "user", content: "go" } },
    { signal: cancel.signal },
  );
  running.catch(() => undefined);
  const signal = await called.promise;
  cancel.abort();
  await expect(running).rejects.toMatchObject({ code: "Cancelled" });
  expect(signal.aborted).toBe(true);
});

test("resumes an interrupted tool without repeating its finished sibling calls", async () => {
  const ran: string[] = [];
  const pay = tool({
    name: "pay",
    description: "Pays a sum",
    input: z.object({ sum: z.number() }),
    execute: ({ sum }, context) => {
      ran.push(`pay ${context.idempotencyKey}`);
      const { approved } = context.interrupt<{ approved: boolean }>({ approve: `pay ${sum}?` });
      return approved ? `paid ${sum}` : "the user refused";
    },
  });
  const look = tool({
    name: "look",
    description: "Looks",
    input: z.object({}),
    execute: () => {
      ran.push("look");
      return "seen";
    },
  });
  const saver = new MemorySaver();
  const answers = [[toolCallPart("1", "pay", { sum: 5 }), toolCallPart("2", "look", {})], "all done"];
  const make = (llm = scripted(answers)) => ({
    llm,
    graph: createReactAgent({ name: "a", llm, tools: [pay, look], checkpointer: saver }),
  });
  const stopped = await make().graph.invoke({ messages: { role: "user", content: "go" } }, { threadId: "t" });
  expect(stopped.__interrupt__).toMatchObject([{ value: { approve: "pay 5?" } }]);
  expect(stopped.messages).toHaveLength(2);
  // A new instance on the same store stands in for another process.
  const { llm, graph } = make();
  const result = await graph.invoke(new Command({ resume: { approved: true } }), { threadId: "t" });
  expect(llm.calls).toHaveLength(1);
  expect(lastToolResults(llm.calls[0]!.prompt).map(({ toolCallId, output }) => [toolCallId, output])).toEqual([
    ["1", { type: "text", value: "paid 5" }],
    ["2", { type: "text", value: "seen" }],
  ]);
  expect(result.messages.at(-1)).toMatchObject({ content: [{ text: "all done" }] });
  expect(ran.filter((entry) => entry === "look")).toHaveLength(1);
  const payments = ran.filter((entry) => entry.startsWith("pay"));
  expect(payments).toHaveLength(2);
  expect(new Set(payments).size).toBe(1);
});

test("gives an interrupted call a placeholder result if a new message arrives instead of a resume value", async () => {
  const ask = tool({
    name: "ask",
    description: "Asks a person",
    input: z.object({}),
    execute: (_input, context) => context.interrupt("sure?"),
  });
  const llm = scripted([[toolCallPart("1", "ask", {})], "as you like"]);
  const agent = createReactAgent({ name: "a", llm, tools: [ask], checkpointer: new MemorySaver() });
  await agent.invoke({ messages: { role: "user", content: "go" } }, { threadId: "t" });
  const result = await agent.invoke({ messages: { role: "user", content: "never mind" } }, { threadId: "t" });
  expect(llm.calls[1]!.prompt.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "user"]);
  expect(llm.calls[1]!.prompt[2]).toMatchObject({
    content: [
      {
        toolCallId: "1",
        output: { type: "error-text" },
      },
    ],
  });
  expect(result).not.toHaveProperty("__interrupt__");
});

test("sends provider-executed calls, reasoning and provider metadata back to the model", async () => {
  const llm = scripted([
    [
      { type: "reasoning", text: "hm", providerMetadata: { test: { signature: "s" } } },
      { ...toolCallPart("p", "search", { q: "x" }), providerExecuted: true } as never,
      { type: "tool-result", toolCallId: "p", toolName: "search", result: { hits: 1 } },
      { type: "source", sourceType: "url", id: "s", url: "https://example.org" },
      toolCallPart("1", "weather", { city: "Oslo" }),
    ],
    "done",
  ]);
  await createReactAgent({ name: "a", llm, tools: [weather] }).invoke({ messages: { role: "user", content: "go" } });
  expect(llm.calls[1]!.prompt.slice(1)).toEqual([
    {
      role: "assistant",
      content: [
        { type: "reasoning", text: "hm", providerOptions: { test: { signature: "s" } } },
        { type: "tool-call", toolCallId: "p", toolName: "search", input: { q: "x" }, providerExecuted: true },
        { type: "tool-result", toolCallId: "p", toolName: "search", output: { type: "json", value: { hits: 1 } } },
        { type: "tool-call", toolCallId: "1", toolName: "weather", input: { city: "Oslo" } },
      ],
    },
    {
      role: "tool",
      content: [
        {
          type: "tool-result",
          toolCallId: "1",
          toolName: "weather",
          output: { type: "json", value: { city: "Oslo", degrees: 4 } },
        },
      ],
    },
  ]);
});

test.each<[unknown, string]>([
  [undefined, "content"],
  [{ ...generateResult([]), content: "hello" }, "content"],
  [{ ...generateResult([]), content: [null] }, "content[0]"],
  [generateResult([{ ...toolCallPart("1", "weather", {}), input: { city: "Rome" } } as never]), "content[0].input"],
  [{ ...generateResult([]), finishReason: undefined }, "finishReason"],
  [{ ...generateResult([]), usage: undefined }, "usage"],
])("fails the run on the malformed response %j and names the field", async (answer, field) => {
  const llm = { ...scripted([]), doGenerate: async () => answer as never };
  const run = createReactAgent({ name: "a", llm }).invoke({ messages: { role: "user", content: "go" } });
  await expect(run).rejects.toMatchObject({
    code: "NodeFailed",
    cause: errorWith("Unavailable", {}, field),
  });
});

test("rejects an invalid budget, price or timeout when the agent is created", () => {
  const createWith = (options: object) => () => createReactAgent({ name: "a", llm: scripted([]), ...options });
  expect(createWith({ budget: 5 })).toThrow(invalidField("budget"));
  expect(createWith({ budget: null })).toThrow(invalidField("budget"));
  expect(createWith({ price: null })).toThrow(invalidField("price"));
  expect(createWith({ timeout: null })).toThrow(invalidField("timeout"));
});

test("fails on an error finish reason and completes on an empty response", async () => {
  const broken = {
    ...scripted([]),
    doGenerate: async () => ({ ...generateResult([]), finishReason: { unified: "error", raw: "overloaded" } as const }),
  };
  await expect(
    createReactAgent({ name: "a", llm: broken }).invoke({ messages: { role: "user", content: "go" } }),
  ).rejects.toMatchObject({ code: "NodeFailed", message: expect.stringMatching(/overloaded/) });
  const llm = scripted([[], "unused"]);
  const agent = createReactAgent({ name: "a", llm, checkpointer: new MemorySaver() });
  expect((await agent.invoke({ messages: { role: "user", content: "go" } }, { threadId: "t" })).messages).toHaveLength(
    2,
  );
  await agent.invoke({ messages: { role: "user", content: "well?" } }, { threadId: "t" });
  expect(llm.calls[1]!.prompt.map(({ role }) => role)).toEqual(["user", "user"]);
});

test("applies a tool's timeout and retry policy before reporting to the model", async () => {
  let attempts = 0;
  const signals: AbortSignal[] = [];
  const slow = tool({
    name: "slow",
    description: "Never returns",
    input: z.object({}),
    timeoutMs: 5,
    execute: (_input, { signal }) => {
      signals.push(signal);
      return new Promise(() => undefined);
    },
  });
  const flaky = tool({
    name: "shaky",
    description: "Works at the third try",
    input: z.object({}),
    retryPolicy: { maxAttempts: 3, initialInterval: 0 },
    execute: () => {
      if (++attempts < 3) throw new Error("not yet");
      return `try ${attempts}`;
    },
  });
  const results = await runToolCalls([slow, flaky], ["1", "slow", {}], ["2", "shaky", {}]);
  expect(results).toMatchObject([
    ["1", { type: "error-text", value: mentioning("slow", 5) }],
    ["2", { type: "text", value: "try 3" }],
  ]);
  expect(signals).toHaveLength(1);
  expect(signals[0]!.aborted).toBe(true);
});
