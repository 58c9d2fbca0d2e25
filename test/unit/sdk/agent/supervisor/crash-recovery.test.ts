/** Crashes a supervisor and its agents before and after every store write, and resumes in another process. */
import { expect, test } from "vitest";
import { z } from "zod";
import { createReactAgent, tool } from "../../../../../src/mod.ts";
import { createSupervisor } from "../../../../../src/sdk/agent/supervisor/supervisor.ts";
import { checkCrashes } from "../../../../../src/testing/mod.ts";
import { type Answer, scripted, toolCallPart } from "../model-helpers.ts";

/** Counts model and tool calls across all processes. */
type CallCounts = Map<string, number>;

/** Builds a supervisor of two agents with one tool each. One agent is under a nested supervisor. */
function build(log: CallCounts) {
  const count = (what: string) => log.set(what, (log.get(what) ?? 0) + 1);
  const model = (name: string, answers: readonly Answer[]) =>
    scripted(
      answers,
      ({ prompt }) => void count(`${name} ${prompt.filter(({ role }) => role === "assistant").length}`),
    );
  const agent = (name: string) => {
    const work = tool({
      name: "work",
      description: "Works",
      input: z.object({}),
      execute: (_input, { idempotencyKey }) => {
        count(`${name} works ${idempotencyKey}`);
        return `${name}'s work`;
      },
    });
    return createReactAgent({
      name,
      llm: model(name, [[toolCallPart("w", "work", {})], `${name} is done`]),
      tools: [work],
    });
  };
  const handOff = (name: string) => toolCallPart(name, `transfer_to_${name}`, { task: `work, ${name}` });
  const inner = createSupervisor({
    name: "inner",
    llm: model("inner", [[handOff("right")], "inner is done"]),
    agents: [agent("right")],
  });
  const llm = model("outer", [[handOff("left"), handOff("inner")], "all is done"]);
  return createSupervisor({ name: "outer", llm, agents: [agent("left"), inner] });
}

test("produces the same state and usage after a crash at any write, without repeating stored work", async () => {
  const log: CallCounts = new Map();
  const logs: number[][] = [];
  const report = await checkCrashes({
    graph: () => build(log),
    input: { messages: { role: "user", content: "go" } },
    reset: () => log.clear(),
    effects: () => {
      logs.push([...log.values()]);
      return [...log.keys()].sort();
    },
  });
  expect(report).toMatchObject({ status: "succeeded", checkpoints: 4 });
  expect(report.cuts).toBeGreaterThanOrEqual(24);
  expect(report.values).toMatchObject({
    usage: { calls: 8, inputTokens: 8, outputTokens: 8 },
    messages: [
      { role: "user" },
      { role: "assistant" },
      { role: "tool", content: [{ toolCallId: "left", output: { value: "left is done" } }] },
      { role: "tool", content: [{ toolCallId: "inner", output: { value: "inner is done" } }] },
      { role: "assistant", content: [{ text: "all is done" }] },
    ],
  });
  // Without a crash, each model call and tool call happens once.
  const [baseline, ...crashed] = logs;
  expect(baseline).toEqual(Array(10).fill(1));
  for (const counts of crashed) {
    // At most one step of each of the two agents was in flight.
    const repeats = counts.map((times) => times - 1);
    expect(Math.max(...repeats)).toBeLessThanOrEqual(1);
    expect(repeats.reduce((sum, times) => sum + times, 0)).toBeLessThanOrEqual(2);
  }
});
