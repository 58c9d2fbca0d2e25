/** Budgets, usage and limits across waits, answers and retries. */

import { expect, test } from "vitest";
import { z } from "zod";
import {
  Agent,
  Annotation,
  Command,
  createReactAgent,
  MemorySaver,
  type NodeContext,
  START,
  StateGraph,
  type Tool,
  tool,
} from "../../../../src/mod.ts";
import { RunExpiry } from "../../../../src/storage/savers.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { untilPause } from "../../../support/runs/until-pause.ts";

const hour = 3_600_000;
const thread = { threadId: "t" };
const yes = new Command({ resume: true });

type Pause = (ctx: Pick<NodeContext, "sleep" | "waitForSignal" | "interrupt" | "invoke">) => unknown;
const nap: Pause = (ctx) => ctx.sleep(hour);
const listen: Pause = (ctx) => ctx.waitForSignal("event", { timeoutMs: hour });
const ask: Pause = (ctx) => ctx.interrupt("ok?");

/** An agent that calls its tool `rounds` times. Each model call takes 1,000 tokens. */
function poller(name: string, pause: Pause, rounds: number) {
  const execute = async (_: unknown, ctx: Parameters<Pause>[0]) => {
    await pause(ctx);
    return "not yet";
  };
  const tools: Tool[] = [tool({ name: "poll", description: "Polls", input: z.object({}), execute })];
  const script = [...Array.from({ length: rounds }, () => toolCall("poll", {})), "done", "done"];
  const llm = scriptedModel(script, { usage: { inputTokens: 900, outputTokens: 100 } });
  return { name, llm, tools };
}

function setupAgent(pause: Pause, rounds: number) {
  const ports = virtualPorts();
  const options = poller("watch", pause, rounds);
  const agent = new Agent(createReactAgent({ ...options, checkpointer: new MemorySaver(), ports }));
  return { agent, ports, llm: options.llm };
}

function inSubAgent(pause: Pause, rounds: number): Pause {
  const inner = createReactAgent(poller("inner", pause, rounds));
  return (ctx) => ctx.invoke(inner, { messages: [{ role: "user", content: "go" }] });
}

function setupLoop(pause: Pause) {
  const ports = virtualPorts();
  const checkpointer = new MemorySaver();
  const cleaned: string[] = [];
  const graph = new StateGraph({ rounds: Annotation<number>() })
    .addNode("tick", async ({ rounds = 0 }, ctx) => {
      await pause(ctx);
      return { rounds: rounds + 1 };
    })
    .addEdge(START, "tick")
    .addEdge("tick", "tick")
    .compile({ checkpointer, ports, cleanup: (_, { reason }) => cleaned.push(reason) });
  const rounds = async () => (await graph.getState(thread))?.values.rounds;
  return { graph, ports, checkpointer, cleaned, rounds };
}

test.each([
  ["sleeps", nap, "r"],
  ["signal waits", listen, "r".repeat(250)],
  ["a sub-agent's sleeps", inSubAgent(nap, 9), "r"],
])("a budget spans %s", async (_, pause, runId) => {
  const { agent, ports } = setupAgent(pause, 9);
  const result = agent.invoke("go", { ...thread, runId, budget: { tokens: 3_500 } });
  await expect(ports.settle(result)).rejects.toMatchObject({ code: "BudgetExceeded", details: { used: 3_000 } });
});

test("usage spans sleeps, also those of a sub-agent", async () => {
  const { agent, ports } = setupAgent(inSubAgent(nap, 2), 1);
  const { usage } = await ports.settle(agent.invoke("go", { ...thread, runId: "r" }));
  expect(usage).toMatchObject({ runId: "r", calls: 5, inputTokens: 4_500 });
});

test("an answer restarts the usage but not its total, and new input restarts both", async () => {
  const { agent } = setupAgent(inSubAgent(ask, 2), 1);
  await agent.invoke("go", { ...thread, runId: "r" });
  await agent.invoke(yes, thread);
  expect((await agent.invoke(yes, thread)).usage).toMatchObject({ calls: 2, total: { runId: "r", calls: 5 } });
  const { usage } = await agent.invoke("again", thread);
  expect(usage.total ?? usage).toMatchObject({ calls: 1 });
});

test("the chain's budget spans answers until a resume raises it", async () => {
  const { agent, llm } = setupAgent(ask, 2);
  await agent.invoke("go", { ...thread, chainLimits: { budget: { tokens: 2_500 } } });
  await agent.invoke(yes, thread);
  await expect(agent.invoke(yes, thread)).rejects.toMatchObject({ code: "BudgetExceeded" });
  await expect(agent.invoke(null, thread)).rejects.toMatchObject({ code: "BudgetExceeded" });
  expect(llm.calls).toHaveLength(2);
  expect((await agent.invoke(null, { ...thread, chainLimits: {} })).usage.total?.calls).toBe(3);
});

test("the chain's step limit ends a loop that the limits of one run do not", async () => {
  const { graph, ports, rounds } = setupLoop(nap);
  for (const expected of [5, 10]) {
    const result = graph.invoke({}, { ...thread, maxSteps: 2, timeout: 1_000, chainLimits: { maxSteps: 5 } });
    await expect(ports.settle(result)).rejects.toMatchObject({ code: "StepLimit", details: { limit: "chain" } });
    expect(await rounds()).toBe(expected);
  }
});

test.each<Pause>([nap, ask, (ctx) => ctx.waitForSignal("never")])(
  "the chain times out while paused (%#)",
  async (pause) => {
    const { graph, ports, cleaned, rounds } = setupLoop(pause);
    await untilPause(graph, {}, { ...thread, chainLimits: { timeoutMs: hour / 2 } });
    await ports.advance(hour / 2 - 100);
    expect(cleaned).toEqual([]);
    await ports.advance(200);
    expect(cleaned).toEqual(["timeout"]);
    await expect(graph.invoke(yes, thread)).rejects.toMatchObject({ code: "DeadlineExceeded" });
    await ports.advance(hour);
    expect([await rounds(), cleaned.length]).toEqual([undefined, 1]);
  },
);

test.each([{ timeout: 5 }, { maxSteps: 0 }, { budget: { tokens: -1 } }, 5])(
  "rejects chainLimits %j",
  async (limits) => {
    const result = setupLoop(nap).graph.invoke({}, { ...thread, chainLimits: limits as never });
    await expect(result).rejects.toMatchObject({ code: "InvalidArgument" });
  },
);

test("run expiry bounds an endless loop, which can still be followed by its ID", async () => {
  const { graph, ports, checkpointer, rounds } = setupLoop(nap);
  const config = { ...thread, runId: "r", chainLimits: { maxSteps: 40 } };
  await untilPause(graph, {}, config);
  for (let sweep = 0; sweep < 3; sweep++) {
    await ports.advance(10.1 * hour);
    await ports.settle(new RunExpiry(checkpointer, { ttlMs: hour, ports }).sweep());
    expect(await checkpointer.listRuns({ ...thread, limit: 100 })).toHaveLength(1);
    expect(await checkpointer.list({ ...thread, limit: 100 })).toHaveLength(2);
  }
  await expect(ports.settle(graph.invoke({}, config))).rejects.toMatchObject({ code: "StepLimit" });
  expect(await rounds()).toBe(40);
});
