import * as ai from "ai";
import { describe, expect, test } from "vitest";
import { Agent, workflow } from "../../../../../src/mod.ts";
import { durableCall } from "../../../../../src/sdk/ai-sdk/mod.ts";
import { durableTurn, generateText, streamText } from "../../../../../src/sdk/ai-sdk/turn/mod.ts";
import { scriptedModel, toolCall } from "../../../../../src/testing/mod.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { inApp } from "../../../../support/in-app.ts";
import { waitUntilStable } from "../../../../support/wait.ts";

const usage = { inputTokens: 100, outputTokens: 300 };
const price = { inputPerMillion: 1e6, outputPerMillion: 1e6 };
const pages = Array.from({ length: 8 }, (_, page) => `Review page ${page}.`);

/** Each response takes 400 tokens, and comes only once no further request has arrived. */
function createModel() {
  const counts = { open: 0, mostOpen: 0 };
  const model = scriptedModel(
    async () => {
      counts.mostOpen = Math.max(counts.mostOpen, ++counts.open);
      await waitUntilStable(() => counts.open);
      counts.open--;
      return "Fine.";
    },
    { usage },
  );
  return { model, counts };
}

type Model = ReturnType<typeof createModel>["model"];
type Limits = { readonly tokens: number } | { readonly cost: number };
type Review = (model: Model, budget: Limits, settings: { maxOutputTokens?: number }) => Promise<unknown>;

const reviewerOf = (model: Model, settings: object) =>
  Agent.builder("reviewer").llm(model, settings).price(price).build();
async function inTurn(budget: Limits, body: Parameters<typeof durableTurn<object, unknown>>[1]): Promise<unknown> {
  const { graphs } = await inApp({ turn: durableTurn({ name: "turn", budget, price }, body) });
  return await graphs.turn({});
}

const kinds: Record<string, Review> = {
  "agents in a workflow": async (model, budget, settings) => {
    const reviewer = reviewerOf(model, settings);
    const review = workflow("review", (_: number) => Promise.all(pages.map((page) => reviewer.invoke(page))));
    return await review.invoke(0, { budget });
  },
  "durable calls": async (model, budget, settings) => {
    const review = workflow("review", async (_: number, ctx) => {
      const call = (prompt: string) =>
        durableCall(ctx, { id: prompt, price }, (wrap) => ai.generateText(wrap({ model, prompt, ...settings })));
      await Promise.all(pages.map(call));
    });
    return await review.invoke(0, { budget });
  },
  "sub-agents of an agent with its own budget": async (model, budget, settings) => {
    const calls = pages.map((task) => toolCall("reviewer", { task }));
    const llm = scriptedModel([calls, "Done."], { usage: { inputTokens: 0, outputTokens: 0 } });
    const tools = [reviewerOf(model, settings).asTool({ description: "Reviews a page" })];
    return await Agent.builder("editor").llm(llm).tools(tools).price(price).budget(budget).build().invoke("Go.");
  },
  "recorded calls of a turn": (model, budget, settings) =>
    inTurn(
      budget,
      async () =>
        void (await Promise.all(pages.map((prompt) => generateText({ id: prompt, model, prompt, ...settings })))),
    ),
  "streams in a turn's task": (model, budget, settings) =>
    inTurn(budget, (_input, ctx) =>
      ctx.task("review", () =>
        Promise.all(pages.map((prompt) => streamText({ model, prompt, ...settings, onError() {} }).text)),
      ),
    ),
};

describe.each(Object.entries(kinds))("parallel %s", (_kind, review) => {
  test.each([
    [{ tokens: 1_000 }, {}],
    [{ cost: 1_000 }, { maxOutputTokens: 300 }],
  ])("exceed %j by at most one response, with %j", async (budget, settings) => {
    const { model } = createModel();
    await expect(review(model, budget, settings)).rejects.toEqual(errorWith("BudgetExceeded"));
    expect(model.calls).toHaveLength(3);
  });

  test("overlap if the budget covers their maximums", async () => {
    const { model, counts } = createModel();
    await review(model, { tokens: 100_000 }, { maxOutputTokens: 300 });
    expect(counts.mostOpen).toBe(pages.length);
  });
});

test("a failed request gives the next one its turn", async () => {
  let requests = 0;
  const model = scriptedModel(() => (++requests === 1 ? Promise.reject(new TypeError("broken")) : "Fine."), { usage });
  const reviewer = reviewerOf(model, {});
  const review = workflow("review", async (_: number) =>
    (await Promise.allSettled([reviewer.invoke("a"), reviewer.invoke("b")])).map(({ status }) => status),
  );
  expect((await review.invoke(0, { budget: { tokens: 1_000 } })).sort()).toEqual(["fulfilled", "rejected"]);
});

test("a model's middleware can call another model", async () => {
  const guard = scriptedModel(["Safe."], { usage });
  const model = scriptedModel(async () => (await generateText({ model: guard, prompt: "Is it safe?" })).text, {
    usage,
  });
  expect(await inTurn({ tokens: 1_000 }, async () => (await generateText({ model, prompt: "Hi" })).text)).toBe("Safe.");
});
