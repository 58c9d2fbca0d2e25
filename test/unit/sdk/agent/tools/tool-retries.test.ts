/** A retried tool does not repeat its finished tasks or its answered interrupts. */
import { expect, test } from "vitest";
import { z } from "zod";
import { Command, createReactAgent, interrupt, MemorySaver, type ToolContext, tool } from "../../../../../src/mod.ts";
import { sleep } from "../../../../../src/ports.ts";
import { virtualPorts } from "../../../../../src/testing/mod.ts";
import { mentioning } from "../../../../support/error-matchers.ts";
import { lastToolResults, scripted, toolCallPart } from "../model-helpers.ts";

const userInput = { messages: { role: "user", content: "go" } } as const;
const thread = { threadId: "t" };
const input = z.object({});

/** Sets up an agent that calls a tool with up to three attempts. */
function agentWith(execute: (context: ToolContext) => unknown) {
  const retryPolicy = { maxAttempts: 3, initialInterval: 0 };
  const order = tool({ name: "order", description: "Orders", input, retryPolicy, execute: (_, ctx) => execute(ctx) });
  const llm = scripted([[toolCallPart("1", "order", {})], "done"]);
  const toolOutput = () => lastToolResults(llm.calls[1]!.prompt)[0]?.output;
  return {
    agent: createReactAgent({ name: "shop", llm, tools: [order], checkpointer: new MemorySaver() }),
    toolOutput,
  };
}

/** Creates an agent that charges once per run and records the idempotency key. */
function createChargingAgent(keys: string[]) {
  const charge = tool({
    name: "charge",
    description: "Charges",
    input,
    execute: (_, ctx) => keys.push(ctx.idempotencyKey),
  });
  const llm = scripted([[toolCallPart("c", "charge", {})], "charged"]);
  return createReactAgent({ name: "bank", llm, tools: [charge] });
}

test("does not repeat finished tasks or answered interrupts on retry", async () => {
  const done: string[] = [];
  let mails = 0;
  const { agent, toolOutput } = agentWith(async (ctx) => {
    await ctx.task("charge", () => done.push("charged"));
    const to = ctx.interrupt<string>("to whom?");
    await ctx.task("mail", () => {
      if (++mails < 3) throw new Error("connection reset");
      done.push(`mailed ${to}`);
    });
    return ctx.interrupt("all well?");
  });
  expect((await agent.invoke(userInput, thread)).__interrupt__).toMatchObject([{ value: "to whom?" }]);
  const interrupted = await agent.invoke(new Command({ resume: "Ann" }), thread);
  expect(interrupted.__interrupt__).toMatchObject([{ value: "all well?" }]);
  await agent.invoke(new Command({ resume: "yes" }), thread);
  expect(toolOutput()).toEqual({ type: "text", value: "yes" });
  expect(done).toEqual(["charged", "mailed Ann"]);
});

test("does not repeat an answered global interrupt() on retry", async () => {
  let attempts = 0;
  const { agent, toolOutput } = agentWith(() => {
    const answer = interrupt("sure?");
    if (++attempts < 3) throw new Error("not yet");
    return answer;
  });
  await agent.invoke(userInput, thread);
  await agent.invoke(new Command({ resume: "yes" }), thread);
  expect([attempts, toolOutput()]).toEqual([3, { type: "text", value: "yes" }]);
});

test("does not rerun a nested agent that finished in an earlier attempt", async () => {
  const keys: string[] = [];
  const bank = createChargingAgent(keys);
  let attempts = 0;
  const { agent, toolOutput } = agentWith(async (ctx) => {
    await ctx.invoke(bank, userInput);
    if (++attempts < 3) throw new Error("not yet");
    return "paid";
  });
  await agent.invoke(userInput, thread);
  expect(toolOutput()).toEqual({ type: "text", value: "paid" });
  expect(keys).toHaveLength(1);
});

test("on resume, does not rerun a nested agent that finished in the interrupted attempt", async () => {
  const keys: string[] = [];
  const bank = createChargingAgent(keys);
  let attempts = 0;
  const { agent, toolOutput } = agentWith(async (ctx) => {
    await ctx.invoke(bank, userInput);
    if (++attempts === 1) throw new Error("not yet");
    return ctx.interrupt("is that all?");
  });
  await agent.invoke(userInput, thread);
  await agent.invoke(new Command({ resume: "yes" }), thread);
  expect(toolOutput()).toEqual({ type: "text", value: "yes" });
  expect(keys).toHaveLength(1);
});

test("prevents leftover work of a failed attempt from starting tasks", async () => {
  const done: string[] = [];
  const failed = Promise.withResolvers<void>();
  let late: Promise<unknown> = Promise.resolve();
  let attempts = 0;
  const { agent } = agentWith(async (ctx) => {
    if (++attempts > 1) {
      failed.resolve();
      await ctx.task("first", () => done.push("second try"));
      await late;
      return "done";
    }
    late = failed.promise.then(() => ctx.task("first", () => done.push("first try"))).catch(() => undefined);
    throw new Error("not yet");
  });
  await agent.invoke(userInput, thread);
  expect(done).toEqual(["second try"]);
});

test("stops a nested agent when the tool times out", async () => {
  const ports = virtualPorts();
  const effects: number[] = [];
  const act = tool({
    name: "act",
    description: "Takes a while",
    input,
    execute: async (_, { signal }) => {
      await sleep(ports.timers, 50, signal);
      effects.push(ports.clock.monotonicMs());
    },
  });
  const busy = scripted(Array.from({ length: 20 }, (_, turn) => [toolCallPart(`${turn}`, "act", {})]));
  const inner = createReactAgent({ name: "inner", llm: busy, tools: [act], maxSteps: 60 });
  const ask = tool({
    name: "ask",
    description: "Asks another agent",
    input,
    timeoutMs: 220,
    execute: (_, ctx) => ctx.invoke(inner, userInput),
  });
  let reportedAtMs = 0;
  const llm = scripted([[toolCallPart("1", "ask", {})], "sorry"], async ({ prompt }) => {
    if (lastToolResults(prompt).length === 0) return;
    reportedAtMs = ports.clock.monotonicMs();
    await sleep(ports.timers, 1_000);
  });
  await ports.settle(createReactAgent({ name: "outer", llm, tools: [ask], ports }).invoke(userInput));
  expect(lastToolResults(llm.calls[1]!.prompt)).toMatchObject([{ output: { value: mentioning("ask", 220) } }]);
  expect(effects).toHaveLength(4);
  expect(busy.calls).toHaveLength(5);
  expect(Math.max(...effects)).toBeLessThan(reportedAtMs);
});
