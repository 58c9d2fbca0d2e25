/** An agent's process crashes between or during steps, and another process resumes from the store. */
import { expect, test } from "vitest";
import { z } from "zod";
import { createReactAgent, MemorySaver, type Ports, tool } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { checkCrashes } from "../../../../src/testing/mod.ts";
import { crashAfterWrite, fastClockPorts } from "../../../support/faults/crash-after-write.ts";
import { until } from "../../../support/wait.ts";
import { scripted, toolCallPart } from "./model-helpers.ts";

const question = { messages: { role: "user", content: "go" } } as const;
const config = { threadId: "t", runId: "r" };

test("after a crash, runs the tool calls of a committed response without repeating the model call", async () => {
  const store = new MemoryStore();
  const ran: string[] = [];
  const build = (process: string, saver: MemorySaver, ports: Ports) => {
    const llm = scripted([[toolCallPart("1", "work", {})], "done"]);
    const work = tool({
      name: "work",
      description: "Works",
      input: z.object({}),
      execute: () => {
        ran.push(process);
        return process;
      },
    });
    return { llm, graph: createReactAgent({ name: "a", llm, tools: [work], checkpointer: saver, ports }) };
  };
  // Commit 1 stores the input, and commit 2 the model's response.
  const { saver, ports, isDead } = crashAfterWrite(store, "commit", 2);
  const first = build("first", saver, ports);
  void first.graph.invoke(question, config);
  await until(isDead, { what: "the first process to crash" });
  const second = build("second", new MemorySaver({ store }), fastClockPorts());
  const result = await second.graph.invoke(question, config);
  expect(result.messages.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "assistant"]);
  expect(first.llm.calls).toHaveLength(1);
  // The second process makes only the model call that follows the tool result.
  expect(second.llm.calls.map(({ prompt }) => prompt.length)).toEqual([3]);
  expect(ran).toEqual(["second"]);
});

test("after a crash, skips a finished tool call and repeats an unfinished one with the same idempotency key", async () => {
  const store = new MemoryStore();
  const ran: string[] = [];
  const build = (process: string, saver: MemorySaver, ports: Ports) => {
    const llm = scripted([[toolCallPart("1", "hang", {}), toolCallPart("2", "quick", {})], "done"]);
    const input = z.object({});
    const hang = tool({
      name: "hang",
      description: "Hangs in the first process",
      input,
      execute: async (_input, { idempotencyKey }) => {
        ran.push(`${process} ${idempotencyKey}`);
        if (process === "first") await new Promise(() => undefined);
        return process;
      },
    });
    const quick = tool({
      name: "quick",
      description: "Is quick",
      input,
      execute: (_input, { idempotencyKey }) => {
        ran.push(`${process} ${idempotencyKey}`);
        return process;
      },
    });
    return { llm, graph: createReactAgent({ name: "a", llm, tools: [hang, quick], checkpointer: saver, ports }) };
  };
  const { saver, ports, isDead } = crashAfterWrite(store, "putWrites", 1);
  const first = build("first", saver, ports);
  void first.graph.invoke(question, config);
  await until(isDead, { what: "the quick tool's result to be stored" });
  const second = build("second", new MemorySaver({ store }), fastClockPorts());
  const result = await second.graph.invoke(question, config);
  expect(result.messages.slice(2, 4)).toMatchObject([
    { content: [{ toolCallId: "1", output: { value: "second" } }] },
    { content: [{ toolCallId: "2", output: { value: "first" } }] },
  ]);
  expect(first.llm.calls.length + second.llm.calls.length).toBe(2);
  expect(ran.sort()).toEqual(["first t/r.1|tools#0/1", "first t/r.1|tools#1/2", "second t/r.1|tools#0/1"]);
});

test("nested agents produce the same messages and usage after a crash at any write", async () => {
  const done: string[] = [];
  let calls = 0;
  const modelCallCounts: number[] = [];
  const build = () => {
    const look = tool({
      name: "look",
      description: "Looks",
      input: z.object({}),
      execute: (_input, { idempotencyKey }) => {
        done.push(idempotencyKey);
        return "seen";
      },
    });
    const count = () => void calls++;
    const inside = scripted([[toolCallPart("i", "look", {})], "found"], count);
    const inner = createReactAgent({ name: "inner", llm: inside, tools: [look] });
    const help = tool({
      name: "help",
      description: "Has another agent do it",
      input: z.object({}),
      execute: async (_input, context) => {
        const result = (await context.invoke(inner, question)) as { messages: readonly { content: unknown }[] };
        return { said: result.messages.at(-1)!.content };
      },
    });
    const llm = scripted([[toolCallPart("1", "help", {}), toolCallPart("2", "look", {})], "done"], count);
    return createReactAgent({ name: "outer", llm, tools: [help, look] });
  };
  const report = await checkCrashes({
    graph: build,
    input: question,
    reset: () => {
      done.length = 0;
      calls = 0;
    },
    effects: () => {
      modelCallCounts.push(calls);
      // A call that was in flight runs again with the same key, so compare distinct keys.
      return [...new Set(done)].sort();
    },
  });
  expect(report.values).toMatchObject({ usage: { calls: 4, inputTokens: 4 } });
  expect(report.cuts).toBeGreaterThan(10);
  expect(modelCallCounts[0]).toBe(4);
  // At most one model call of each agent was in flight.
  expect(Math.max(...modelCallCounts)).toBeLessThanOrEqual(6);
});
