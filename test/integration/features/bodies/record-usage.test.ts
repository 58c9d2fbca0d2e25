/** Model calls that are no agent's own step: those of tasks, and those that `ctx.recordUsage` reports. */

import * as ai from "ai";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import type { EndedRun } from "../../../../adapters/app/mod.ts";
import { Agent, MemorySaver, START, StateGraph, workflow } from "../../../../src/mod.ts";
import { durableCall, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { generateText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("Run failed");

const usage = { inputTokens: 1_000, outputTokens: 100 };
/** One call costs 2. */
const price = { inputPerMillion: 1_000, outputPerMillion: 10_000 };
const report = { model: "other-sdk", usage, price };
const usageOf = (calls: number, cost = 2 * calls) => ({
  calls,
  inputTokens: 1_000 * calls,
  outputTokens: 100 * calls,
  cost,
});
const inputSchema = z.object({});

async function start<Graphs extends object>(graphs: Graphs, store = new MemoryStore()) {
  const ended: EndedRun[] = [];
  const onRunEnd = (run: EndedRun) => ended.push(run);
  const app = await inApp(graphs, new MemorySaver({ store }), undefined, { onRunEnd, takeoverMs: 300 });
  const readEnd = async (count = 1) => {
    await until(() => ended.length >= count, { what: "the run's report" });
    return ended[count - 1]!;
  };
  return { app, readEnd };
}

test("a task's call through our import is counted, and that of a durableCall only once", async () => {
  const settings = {
    model: scriptedModel(() => "Notes.", { usage }),
    prompt: "Tea",
    providerOptions: { agentmatic: { price } },
  };
  const job = workflow("job", async (_input: string, ctx) => {
    await ctx.task("plain", async () => (await generateText(settings)).text);
    await durableCall(ctx, { id: "a" }, (wrap) => generateText(wrap(settings)));
    await pauseBriefly(ctx);
  });
  const { app, readEnd } = await start({ job });
  await app.graphs.job.submit("");
  expect(await readEnd()).toMatchObject({ status: "succeeded", usage: usageOf(2) });
});

test("an agent's result includes the calls of its tools, also without an app", async () => {
  const execute = async (_input: unknown, options: ai.ToolExecutionOptions<unknown>) => {
    await toolContext(options).recordUsage(report);
    return (await generateText({ model: scriptedModel(["Notes."], { usage }), prompt: "Tea" })).text;
  };
  const model = scriptedModel([toolCall("work", {}), "Done."], { usage });
  const agent = Agent.builder("lead")
    .llm(model)
    .price(price)
    .tools({ work: ai.tool({ inputSchema, execute }) })
    .build();
  expect((await agent.invoke("Go.")).usage).toMatchObject(usageOf(4));
});

describe("ctx.recordUsage", () => {
  test.each(["sync", "async", "exit"] as const)(
    "counts each call once across pauses, with %s durability",
    async (durability) => {
      const job = workflow("job", async (_input: string, ctx) => {
        for (const id of [1, 2]) {
          await ctx.task({ name: "inside", id }, () => ctx.recordUsage(report));
          await ctx.task({ name: "before", id }, () => "answer");
          await ctx.recordUsage(report);
          void ctx.recordUsage(report);
          await pauseBriefly(ctx);
        }
      });
      const { app, readEnd } = await start({ job });
      await app.graphs.job.submit("", { durability, budget: { cost: 12 } });
      expect(await readEnd()).toMatchObject({ status: "succeeded", usage: usageOf(6) });
      expect((await app.runs.getStats({})).workflows[0]!.usage).toEqual([{ model: "other-sdk", ...usageOf(6) }]);
    },
  );

  test("counts each attempt of a task, and not the replay in a node's retry", async () => {
    const retry = { maxAttempts: 2, initialInterval: 1 };
    const job = new StateGraph(z.object({ done: z.boolean().optional() }))
      .addNode(
        "ask",
        async (_state, ctx) => {
          await ctx.task({ name: "ask", retry }, async () => {
            await ctx.recordUsage(report);
            if (ctx.retryAttempt === 1) throw new Error("Invalid answer");
          });
          await ctx.recordUsage(report);
          if (ctx.retryAttempt === 1) throw new Error("The database is down");
        },
        { retryPolicy: retry },
      )
      .addEdge(START, "ask")
      .compile({ name: "job" });
    const { app, readEnd } = await start({ job });
    await app.runs.submit({ graph: "job", input: {} });
    expect(await readEnd()).toMatchObject({ status: "succeeded", usage: usageOf(3) });
  });

  test("keeps the usage, and the budget, across a crash", async () => {
    let [paid, hung] = [0, 0];
    const job = workflow("job", async (_input: string, ctx) => {
      for (let id = 1; ; id++) {
        await ctx.task({ name: "ask", id }, () => paid++);
        await ctx.recordUsage(report);
        await ctx.task({ name: "save", id }, () => id === 2 && hung++ === 0 && new Promise(() => {}));
      }
    });
    const store = new MemoryStore();
    const first = await start({ job }, store);
    await first.app.graphs.job.submit("", { budget: { tokens: 4_000 } });
    await until(() => hung > 0, { what: "the second save" });
    await first.app.close({ drainMs: 0 });
    const { app, readEnd } = await start({ job }, store);
    expect(await readEnd()).toMatchObject({ error: { code: "BudgetExceeded" }, usage: usageOf(4) });
    expect(paid).toBe(4);
    expect((await app.runs.getStats({})).workflows[0]!.usage).toEqual([{ model: "other-sdk", ...usageOf(4) }]);
  });

  test("stops code that does not await it, and a retry repeats no call", async () => {
    let paid = 0;
    const job = workflow("job", async (_input: string, ctx) => {
      for (const id of [1, 2, 3]) {
        await ctx.task({ name: "ask", id }, () => paid++);
        void ctx.recordUsage(report);
      }
    });
    const { app, readEnd } = await start({ job });
    const runId = "stopped";
    await app.graphs.job.submit("", { runId, budget: { cost: 3 } });
    expect(await readEnd()).toMatchObject({ error: { code: "BudgetExceeded" }, usage: usageOf(2) });
    await app.runs.retry(runId);
    expect(await readEnd(2)).toMatchObject({ status: "succeeded", usage: usageOf(1) });
    expect(paid).toBe(3);
    expect((await app.runs.getStats({})).workflows[0]!.usage).toEqual([{ model: "other-sdk", ...usageOf(3) }]);
  });

  test("a child's calls count towards its parent's budget", async () => {
    const child = workflow("child", (_input: string, ctx) => ctx.task("ask", () => ctx.recordUsage(report)));
    const parent = workflow("parent", async (_input: string, ctx) => {
      await ctx.runChild(child, "");
      await ctx.recordUsage(report);
    });
    const { app } = await start({ parent, child });
    await expect(app.graphs.parent.invoke("", { threadId: "t", budget: { cost: 3 } })).rejects.toEqual(
      errorWith("BudgetExceeded"),
    );
  });

  test("prices cached tokens, as the AI SDK reports them", async () => {
    const job = workflow("job", (_input: string, ctx) =>
      ctx.recordUsage({
        model: "cached",
        usage: { ...usage, inputTokenDetails: { cacheReadTokens: 500 } },
        price: { ...price, cachedInputPerMillion: 0 },
      }),
    );
    const { app, readEnd } = await start({ job });
    await app.graphs.job.submit("");
    expect((await readEnd()).usage).toEqual(usageOf(1, 1.5));
  });

  test.each([
    ["recordUsage", undefined],
    ["recordUsage: model", { usage }],
    ["recordUsage: cost", { ...report, cost: 1 }],
    ["recordUsage: usage", { model: "a", usage: { input_tokens: 1, output_tokens: 1 } }],
    ["recordUsage: usage.outputTokens", { model: "a", usage: { inputTokens: 1, outputTokens: -1 } }],
    ["recordUsage: price.outputPerMillion", { ...report, price: { inputPerMillion: 1 } }],
  ])("refuses an invalid %s", async (field, given) => {
    const job = workflow("job", (_input: string, ctx) =>
      expect(() => ctx.recordUsage(given as never)).toThrow(invalidField(field)),
    );
    await job.invoke("");
  });

  test("needs a price under a cost budget", async () => {
    const job = workflow("job", (_input: string, ctx) =>
      expect(() => ctx.recordUsage({ model: "a", usage })).toThrow(errorWith("FailedPrecondition")),
    );
    await job.invoke("", { budget: { cost: 1 } });
  });
});
