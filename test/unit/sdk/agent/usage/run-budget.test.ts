import { generateText } from "ai";
import { describe, expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../../adapters/app/create-app.ts";
import { Command, createReactAgent, MemorySaver, workflow } from "../../../../../src/mod.ts";
import { durableCall } from "../../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel } from "../../../../../src/testing/model/scripted-model.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { pauseBriefly } from "../../../../support/pause-briefly.ts";

type Step = "call" | "sleep" | "ask";

const price = { inputPerMillion: 1e6, outputPerMillion: 1e6 };
const exceeded = errorWith("BudgetExceeded");

describe.each(["agent", "durableCall"] as const)("a workflow with one %s after another", (kind) => {
  /** Each call spends 10 tokens at a cost of 10. */
  function define(steps: readonly Step[]) {
    const llm = scriptedModel(() => "Done.", { usage: { inputTokens: 2, outputTokens: 8 } });
    const agent = createReactAgent({ name: "helper", llm, tools: [], price });
    const flow = workflow("flow", async (_: number, context) => {
      for (const [index, step] of steps.entries()) {
        if (step === "sleep") await pauseBriefly(context);
        else if (step === "ask") await context.interrupt("Continue?");
        else if (kind === "agent") await context.invoke(agent, { messages: [{ role: "user", content: "Go" }] });
        else
          await durableCall(context, { id: `${index}`, price }, (wrap) =>
            generateText(wrap({ model: llm, prompt: "Go" })),
          );
      }
    });
    return { flow, llm };
  }

  async function start(steps: readonly Step[]) {
    const { flow, llm } = define(steps);
    const app = createApp({
      name: crypto.randomUUID(),
      graphs: { flow },
      store: new MemorySaver(),
      logger: { log() {} },
    });
    onTestFinished(() => app.close({ drainMs: 0 }));
    await app.start();
    return { flow: app.graphs.flow, llm };
  }

  test.each([{ budget: { tokens: 15 } }, { budget: { cost: 15 } }, { chainLimits: { budget: { tokens: 15 } } }])(
    "stops at %j, also across sleeps",
    async (limits) => {
      for (const steps of [
        ["call", "call", "call"],
        ["call", "sleep", "call", "sleep", "call"],
      ] as const) {
        const { flow, llm } = await start(steps);
        await expect(flow.invoke(1, { threadId: "t", ...limits })).rejects.toEqual(exceeded);
        expect(llm.calls).toHaveLength(2);
      }
    },
  );

  test("stops without a store too", async () => {
    const { flow, llm } = define(["call", "call", "call"]);
    await expect(flow.invoke(1, { budget: { tokens: 15 } })).rejects.toEqual(exceeded);
    expect(llm.calls).toHaveLength(2);
  });

  test("neither counts nor refuses a replayed call", async () => {
    const { flow, llm } = await start(["call", "sleep", "call", "sleep", "call", "sleep"]);
    await flow.invoke(1, { threadId: "t", budget: { tokens: 25 } });
    expect(llm.calls).toHaveLength(3);
  });

  test("continues with a larger budget", async () => {
    const { flow, llm } = await start(["call", "call", "call"]);
    await expect(flow.invoke(1, { threadId: "t", budget: { tokens: 15 } })).rejects.toEqual(exceeded);
    await flow.invoke(null, { threadId: "t", budget: { tokens: 100 } });
    expect(llm.calls).toHaveLength(3);
  });

  test("keeps the whole run's total across an answer", async () => {
    const { flow, llm } = await start(["call", "ask", "call", "call"]);
    await flow.invoke(1, { threadId: "t", chainLimits: { budget: { tokens: 15 } } });
    await expect(flow.invoke(new Command({ resume: true }), { threadId: "t" })).rejects.toEqual(exceeded);
    expect(llm.calls).toHaveLength(2);
  });
});

test.each(["directly", "in a task"])(
  "a larger budget continues a subgraph that is called %s, although a task in finally has followed it",
  async (how) => {
    const llm = scriptedModel(() => "Done.", { usage: { inputTokens: 2, outputTokens: 8 } });
    const agent = createReactAgent({ name: "helper", llm, tools: [] });
    let releases = 0;
    const flow = workflow({ name: "flow", checkpointer: new MemorySaver() }, async (_: number, context) => {
      const ask = (content: string) => context.invoke(agent, { messages: [{ role: "user", content }] });
      try {
        for (const text of ["one", "two"]) await (how === "directly" ? ask(text) : context.task("ask", ask, text));
        return "finished";
      } finally {
        await context.task("release", () => ++releases);
      }
    });
    await expect(flow.invoke(0, { threadId: "t", budget: { tokens: 10 } })).rejects.toEqual(exceeded);
    expect(await flow.invoke(null, { threadId: "t", budget: { tokens: 100 } })).toBe("finished");
    expect([llm.calls.length, releases]).toEqual([2, 1]);
  },
);
