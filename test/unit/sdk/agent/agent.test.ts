import { expect, test } from "vitest";
import { z } from "zod";
import { collectPlans } from "../../../../adapters/host/config/exported-graphs.ts";
import { removeMessage } from "../../../../src/engine/graph/state/messages-channel.ts";
import { Agent, Command, MemorySaver, tool } from "../../../../src/mod.ts";
import type { RunRequest } from "../../../../src/run/runner-interface.ts";
import { invalidBecause, invalidField, type Mention } from "../../../support/error-matchers.ts";
import { scripted, toolCallPart } from "./model-helpers.ts";

const add = tool({
  name: "add",
  description: "Adds two numbers",
  input: z.object({ a: z.number(), b: z.number() }),
  execute: ({ a, b }) => a + b,
});

test("builds an agent that calls a tool and returns text", async () => {
  const llm = scripted([[toolCallPart("1", "add", { a: 2, b: 3 })], "5"]);
  const agent = Agent.builder("prod").llm(llm).tools([add]).system("You add.").maxSteps(4).build();
  const { text, messages } = await agent.invoke("2 + 3?");
  expect(text).toBe("5");
  expect(messages.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "assistant"]);
  expect(llm.calls[1]!.prompt[0]).toEqual({ role: "system", content: "You add." });
  expect(agent.graph.plan).toMatchObject({ name: "prod", maxSteps: 4 });
});

test("keeps a thread's history across calls and agent instances", async () => {
  const saver = new MemorySaver();
  const build = (llm = scripted(["I am Ada's.", "Ada's."])) => ({
    llm,
    agent: Agent.builder("prod").llm(llm).checkpoint(saver).build(),
  });
  const first = build();
  await first.agent.invoke("I am Ada. Whose are you?", { threadId: "t" });
  const { llm, agent } = build();
  const { text, messages } = await agent.invoke({ messages: [{ role: "user", content: "Again?" }] }, { threadId: "t" });
  expect(text).toBe("Ada's.");
  expect(llm.calls).toHaveLength(1);
  expect(llm.calls[0]!.prompt.map(({ role }) => role)).toEqual(["user", "assistant", "user"]);
  expect(messages).toHaveLength(4);
  expect((await agent.graph.getState({ threadId: "t" }))?.values.messages).toEqual(messages);
});

test("removes user and assistant messages from a thread by ID", async () => {
  const llm = scripted(["one", "two"]);
  const agent = Agent.builder("prod").llm(llm).checkpoint(new MemorySaver()).build();
  const { messages } = await agent.invoke("first", { threadId: "t" });
  await agent.graph.updateState({ threadId: "t" }, { messages: messages.map(({ id }) => removeMessage(id!)) });
  await agent.invoke("second", { threadId: "t" });
  expect(llm.calls[1]!.prompt).toEqual([{ role: "user", content: [{ type: "text", text: "second" }] }]);
});

test("calls the model once for a repeated runId", async () => {
  const llm = scripted(["hello"]);
  const agent = Agent.builder("prod").llm(llm).checkpoint(new MemorySaver()).build();
  const first = await agent.invoke("hi", { threadId: "t", runId: "r" });
  expect(await agent.invoke("hi", { threadId: "t", runId: "r" })).toEqual(first);
  expect(llm.calls).toHaveLength(1);
  await expect(agent.invoke("ho", { threadId: "t", runId: "r" })).rejects.toMatchObject({ code: "AlreadyExists" });
});

test("streams graph events and resumes with a Command", async () => {
  const ask = tool({
    name: "ask",
    description: "Asks",
    input: z.object({}),
    execute: (_input, context) => {
      context.stream({ asking: true });
      return context.interrupt("sure?");
    },
  });
  const llm = scripted([[{ type: "text", text: "Let me ask." }, toolCallPart("1", "ask", {})], "done"]);
  const agent = Agent.builder("prod").llm(llm).tools([ask]).checkpoint(new MemorySaver()).build();
  const parts: unknown[] = [];
  for await (const part of agent.stream("go", { threadId: "t", streamMode: ["updates", "custom"] })) parts.push(part);
  expect(parts).toMatchObject([
    ["updates", { agent: { messages: { role: "assistant" } } }],
    ["custom", { asking: true }],
    ["updates", { __interrupt__: [{ value: "sure?" }] }],
  ]);
  const result = await agent.invoke(new Command({ resume: "yes" }), { threadId: "t" });
  expect(result.text).toBe("done");
  expect(result.messages[2]).toMatchObject({ content: [{ output: { type: "text", value: "yes" } }] });
});

test("can be exported from a worker module under its name", () => {
  const agent = Agent.builder("prod").llm(scripted([])).build();
  expect(collectPlans({ agent })).toEqual([agent.graph.plan]);
  expect(collectPlans({ default: { graphs: [agent] } })[0]?.name).toBe("prod");
  const versioned = Agent.builder("prod").llm(scripted([])).version("v2").build();
  expect(versioned.graph.plan.version).toBe("v2");
});

test("submits runs to the cluster's runner under the agent's name", async () => {
  const requests: RunRequest[] = [];
  const saver = new MemorySaver();
  const cluster = {
    runner: () => ({
      start: (request: RunRequest) => {
        requests.push(request);
        return Promise.reject(new Error("no workers here"));
      },
    }),
  };
  const agent = Agent.builder("prod").llm(scripted([])).checkpoint(saver).cluster(cluster).build();
  await expect(agent.invoke("hi", { threadId: "t" })).rejects.toThrow("no workers here");
  expect(requests).toMatchObject([{ threadId: "t", kind: "input", graph: { name: "prod" } }]);
});

test("pauses at static and conditional breakpoints", async () => {
  const calls = [toolCallPart("1", "add", { a: 2, b: 3 })];
  const build = () =>
    Agent.builder("prod")
      .llm(scripted([calls, "5"]))
      .tools([add])
      .checkpoint(new MemorySaver());
  const thread = { threadId: "t" };
  const before = build().interruptBefore(["tools"]).build();
  await before.invoke("2 + 3?", thread);
  expect((await before.graph.getState(thread))?.next).toEqual(["tools"]);
  expect((await before.invoke(null, thread)).text).toBe("5");
  const after = build().interruptAfter(["tools"]).build();
  expect((await after.invoke("2 + 3?", thread)).messages.map(({ role }) => role)).toEqual([
    "user",
    "assistant",
    "tool",
  ]);
  expect((await after.invoke(null, thread)).text).toBe("5");
  const long = build()
    .interruptBeforeWhen(({ messages }, next) => messages.length > 2 && next.includes("agent"))
    .build();
  expect((await long.invoke("2 + 3?", thread)).messages).toHaveLength(3);
  expect((await long.graph.getState(thread))?.next).toEqual(["agent"]);
});

test("accepts a system prompt that is a function of the state and context", async () => {
  const llm = scripted(["hi", "hi"]);
  const agent = Agent.builder("prod")
    .llm(llm)
    .system(async ({ messages }, { context }) => `${context.user} has said ${messages.length}.`)
    .build();
  await agent.invoke("hello", { context: { user: "Ada" } });
  expect(llm.calls[0]!.prompt[0]).toEqual({ role: "system", content: "Ada has said 1." });
  const none = Agent.builder("prod")
    .llm(llm)
    .system((() => undefined) as never)
    .build();
  await expect(none.invoke("hello")).rejects.toMatchObject({ cause: invalidField("system", "undefined") });
});

test("keeps structured output in the thread until the next run starts", async () => {
  const saver = new MemorySaver();
  const ask = tool({
    name: "ask",
    description: "Asks",
    input: z.object({}),
    execute: (_input, { interrupt }) => interrupt("sure?"),
  });
  const llm = scripted(['```json\n{"sum":"5"}\n```', [toolCallPart("1", "ask", {})], "7"]);
  const sum = z.object({ sum: z.coerce.number() });
  const agent = Agent.builder("prod").llm(llm).tools([ask]).checkpoint(saver).output(sum).build();
  const thread = { threadId: "t" };
  expect((await agent.invoke("2 + 3?", thread)).output).toEqual({ sum: 5 });
  expect((await agent.graph.getState(thread))?.values.output).toEqual({ sum: 5 });
  const stopped = await agent.invoke("and more?", thread);
  expect(stopped.__interrupt__).toHaveLength(1);
  expect(stopped.output).toBeUndefined();
  expect(llm.calls[0]!.responseFormat).toMatchObject({ type: "json", schema: { type: "object" } });
});

test("rejects invalid builder arguments and names the method", () => {
  const llm = scripted([]);
  const expectInvalid = (call: () => unknown, field: string, ...mentions: Mention[]) =>
    expect(call).toThrow(invalidField(field, ...mentions));
  expectInvalid(() => Agent.builder(""), "builder");
  expectInvalid(() => Agent.builder("a").build(), "llm", "build()");
  expectInvalid(() => Agent.builder("a").llm("gpt-5" as never), "llm", '"gpt-5"');
  expectInvalid(() => Agent.builder("a").llm({} as never), "llm");
  expectInvalid(() => Agent.builder("a").llm({ ...llm, specificationVersion: "v2" } as never), "llm", "v2", "v3", "v4");
  expectInvalid(() => Agent.builder("a").tools(add as never), "tools");
  expectInvalid(() => Agent.builder("a").tools([add, {} as never]), "tools[1]");
  expectInvalid(() => Agent.builder("a").tools([add, add]), "tools[1].name", '"add"');
  expectInvalid(() => Agent.builder("a").system(1 as never), "system");
  expectInvalid(() => Agent.builder("a").checkpoint({} as never), "checkpoint");
  expectInvalid(() => Agent.builder("a").cluster({} as never), "cluster");
  expectInvalid(() => Agent.builder("a").maxSteps(0), "maxSteps");
  expectInvalid(() => Agent.builder("a").version(""), "version");
  expectInvalid(() => Agent.builder("a").interruptBefore("tools" as never), "interruptBefore");
  expectInvalid(() => Agent.builder("a").interruptBefore(["tool"]), "interruptBefore", '"tool"', "agent", "tools");
  expectInvalid(() => Agent.builder("a").interruptAfter([]), "interruptAfter");
  expectInvalid(() => Agent.builder("a").interruptBeforeWhen(true as never), "interruptBeforeWhen");
  expectInvalid(() => Agent.builder("a").circuitBreaker({} as never), "circuitBreaker.service");
  expectInvalid(() => Agent.builder("a").circuitBreaker({ service: "s", failures: 0 }), "circuitBreaker.failures");
  expectInvalid(() => Agent.builder("a").budget(5 as never), "budget");
  expectInvalid(() => Agent.builder("a").budget({ tokens: -1 }), "budget.tokens");
  expectInvalid(() => Agent.builder("a").price({ inputPerMillion: 1 } as never), "price.outputPerMillion");
  expectInvalid(() => Agent.builder("a").rateLimit({ maxTries: 0 }), "rateLimit.maxTries");
  expectInvalid(() => Agent.builder("a").rateLimit(true as never), "rateLimit");
  expectInvalid(() => Agent.builder("a").output({} as never), "output");
  expectInvalid(() => Agent.builder("a").output(z.object({ at: z.date() })), "outputJsonSchema", "zod");
  const cluster = { runner: () => Promise.reject() as never };
  expectInvalid(() => Agent.builder("a").llm(llm).cluster(cluster).build(), "checkpoint", "cluster");
});

test("rejects invalid input before storing a run", async () => {
  const saver = new MemorySaver();
  const agent = Agent.builder("a").llm(scripted([])).checkpoint(saver).build();
  const thread = { threadId: "t", runId: "r" };
  const expectInvalid = async (input: unknown, field: string, ...mentions: Mention[]) => {
    await expect(agent.invoke(input as never, thread)).rejects.toThrow(invalidField(field, ...mentions));
    expect(await saver.getRun("r")).toBeUndefined();
  };
  await expect(agent.invoke("", thread)).rejects.toThrow(invalidBecause("input", "empty"));
  await expectInvalid(7, "input", "Command");
  await expectInvalid({ messages: [{ role: "user", content: "x" }, { role: "boss" }] }, "messages[1].role");
  await expectInvalid({ messages: [], other: 1 }, "input.other");
});

test("keeps the key order of call options stable, because caches use their JSON as a key", async () => {
  const llm = scripted(["5"]);
  await Agent.builder("prod").llm(llm).tools([add]).build().invoke("2 + 3?");
  expect(Object.keys(llm.calls[0]!).slice(0, 3)).toEqual(["prompt", "tools", "toolChoice"]);
});
