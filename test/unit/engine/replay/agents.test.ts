/** Replay in the tools of the builder's agents and of `durable` agents. */

import { setImmediate } from "node:timers/promises";
import { tool as sdkTool, ToolLoopAgent } from "ai";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { Agent, Command, MemorySaver, type ToolRunContext, tool, workflow } from "../../../../src/mod.ts";
import { durable, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { checkCrashes, scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { refusedWith } from "./test-thread.ts";

type Execute = (context: ToolRunContext) => unknown;

const input = z.object({});
const prompt = { messages: [{ role: "user", content: "Refund it." }] } as never;
const config = { threadId: "t" };
const createModel = () => scriptedModel([toolCall("refund", {}), "Done."], { by: "turn" });

const agents = {
  "the builder": (execute: Execute, checkpointer = new MemorySaver()) => {
    const refund = tool({ name: "refund", description: "Refunds", input, execute: (_, context) => execute(context) });
    return Agent.builder("shop")
      .llm(createModel())
      .tools([refund])
      .checkpoint(checkpointer)
      .addedTasks(["audit"])
      .build().graph;
  },
  durable: (execute: Execute, checkpointer = new MemorySaver()) => {
    const refund = sdkTool({ inputSchema: input, execute: async (_, options) => await execute(toolContext(options)) });
    const agent = new ToolLoopAgent({ model: createModel(), tools: { refund } });
    return durable(agent, { name: "shop", checkpointer, addedTasks: ["audit"] }).graph;
  },
};

function toolResultOf(state: unknown): unknown {
  const { messages } = state as { messages: { content: { output: { value: unknown } }[] }[] };
  return messages.at(-2)!.content[0]!.output.value;
}

describe.each(Object.entries(agents))("a tool of %s", (_, build) => {
  test("survives a deploy that adds and reorders its tasks", async () => {
    const [saver, effects] = [new MemorySaver(), [] as string[]];
    const perform = (name: string) => {
      effects.push(name);
      return name;
    };
    const release = (names: string[]) =>
      build(async ({ task, interrupt }) => {
        const results: string[] = [];
        for (const name of names) results.push(await task(name, perform, name));
        return [...results, interrupt("ok?")];
      }, saver);
    await release(["check", "pay"]).invoke(prompt, config);
    const state = await release(["audit", "pay", "check"]).invoke(new Command({ resume: "yes" }), config);
    expect(toolResultOf(state)).toEqual(["audit", "pay", "check", "yes"]);
    expect(effects).toEqual(["check", "pay", "audit"]);
  });

  test("fails its run with a refusal, which the model does not get as a result", async () => {
    const graph = build(async ({ task }) => {
      return await Promise.all([1, 2].map(() => setImmediate().then(async () => await task("pay", () => 1))));
    });
    await expect(graph.invoke(prompt, config)).rejects.toEqual(refusedWith("replay-needs-id"));
  });

  test("invokes a graph or an agent in a plain map without ids", async () => {
    const double = workflow("double", (n: number) => n * 2);
    const helper = Agent.builder("helper")
      .llm(scriptedModel(() => "Found."))
      .build().graph;
    const graph = build(async ({ invoke }) => {
      await Promise.all([1, 2].map(() => invoke(helper, prompt)));
      return await Promise.all([1, 2].map((n) => invoke(double, n)));
    });
    const state = await graph.invoke(prompt, config);
    expect(toolResultOf(state)).toEqual([2, 4]);
    expect(state).toMatchObject({ usage: { calls: 4 } });
  });

  test("has the same result after a crash at any write", async () => {
    const execute: Execute = async ({ task, interrupt }) => [
      await task("pay", () => Promise.reject(new Error("declined"))).catch(({ message }) => message),
      interrupt("ok?"),
    ];
    const graph = () => build(execute);
    // A durable agent's state also has timings.
    const select = (state: unknown) => ({ messages: (state as { messages: unknown }).messages });
    const { values } = await checkCrashes({ graph, input: prompt, answers: ["yes"], select });
    expect(toolResultOf(values)).toEqual(["declined", "yes"]);
  });
});

test("concurrent calls of one agent after plain I/O are refused with a remedy that works", async () => {
  const agent = Agent.builder("helper")
    .llm(scriptedModel(() => "Found.", { delayMs: 50 }))
    .build();
  const ask = async (topic: string) => (await agent.invoke(topic)).text;
  const bare = workflow({ name: "research", checkpointer: new MemorySaver() }, (topics: string[]) =>
    Promise.all(topics.map(async (topic) => await ask(await setImmediate(topic)))),
  );
  await expect(bare.invoke(["a", "b"], config)).rejects.toEqual(refusedWith("replay-needs-id", "invoke and generate"));
  const withIds = workflow({ name: "research", checkpointer: new MemorySaver() }, (topics: string[]) =>
    Promise.all(topics.map(async (id) => (await agent.invoke(await setImmediate(id), { id })).text)),
  );
  expect(await withIds.invoke(["a", "b"], config)).toEqual(["Found.", "Found."]);
  const inTasks = workflow("research", (topics: string[], ctx) =>
    Promise.all(topics.map((id) => ctx.task({ name: "ask", id }, ask, id))),
  );
  expect(await inTasks.invoke(["a", "b"])).toEqual(["Found.", "Found."]);
});
