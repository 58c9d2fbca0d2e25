import { expect, test } from "vitest";
import { checkBudget, effectiveBudget } from "../../../../../src/engine/policy/budget/check-budget.ts";
import { checkPrice } from "../../../../../src/run/model-price.ts";
import { checkBudgetOption, checkUsageReported } from "../../../../../src/sdk/agent/usage/budget.ts";
import { addUsage, noUsage, usageOfCall, usageSince } from "../../../../../src/sdk/agent/usage/token-usage.ts";
import { errorWith, invalidField } from "../../../../support/error-matchers.ts";

const providerUsage = (input: number | undefined, output: number | undefined, cached?: number) => ({
  inputTokens: { total: input, noCache: undefined, cacheRead: cached, cacheWrite: undefined },
  outputTokens: { total: output, text: undefined, reasoning: undefined },
});
const run = (runId: string, ticket = 0) => ({ runId, threadId: "t", ...(ticket > 0 ? { host: { ticket } } : {}) });
const price = { inputPerMillion: 2, outputPerMillion: 8, cachedInputPerMillion: 0.5 };

test("computes a call's cost, with a separate price for cached tokens", () => {
  expect(usageOfCall(run("r"), providerUsage(1_000_000, 500_000, 400_000), price)).toEqual({
    runId: "r",
    calls: 1,
    inputTokens: 1_000_000,
    outputTokens: 500_000,
    cost: 0.6 * 2 + 0.4 * 0.5 + 0.5 * 8,
    lastInputTokens: 1_000_000,
  });
  expect(usageOfCall(run("r"), providerUsage(10, 5), undefined).cost).toBe(0);
  // Cached tokens are capped at the input tokens if a provider reports more.
  expect(usageOfCall(run("r"), providerUsage(10, 0, 99), price).cost).toBeCloseTo((10 * 0.5) / 1e6, 15);
});

test("prices cache writes separately, or else like other input", () => {
  const usage = providerUsage(1_000_000, 0, 500_000);
  const reported = { ...usage, inputTokens: { ...usage.inputTokens, cacheWrite: 250_000 } };
  expect(usageOfCall(run("r"), reported, { ...price, cacheWritePerMillion: 4 }).cost).toBe(0.5 + 0.25 + 1);
  expect(usageOfCall(run("r"), reported, price).cost).toBe(0.5 + 0.25 + 0.5);
  expect(() => checkPrice({ ...price, cacheWritePerMillion: -1 }, "price")).toThrow(
    invalidField("price.cacheWritePerMillion"),
  );
});

test("sums usage within a run and resets it for a new run", () => {
  const first = usageOfCall(run("r"), providerUsage(10, 5), price);
  const sum = addUsage(addUsage(noUsage(""), first), usageOfCall(run("r"), providerUsage(20, 1), price));
  expect(sum).toMatchObject({ calls: 2, inputTokens: 30, outputTokens: 6, lastInputTokens: 20 });
  expect(addUsage(sum, usageOfCall(run("s"), providerUsage(1, 1), price))).toMatchObject({
    runId: "s",
    calls: 1,
    inputTokens: 1,
  });
  expect(usageSince(sum, first)).toMatchObject({ calls: 1, inputTokens: 20, outputTokens: 1, lastInputTokens: 0 });
  expect(() => addUsage(sum, { runId: "r" } as never)).toThrow(invalidField("usage"));
});

test("keeps the later run's usage regardless of the order of updates", () => {
  const earlier = usageOfCall(run("r", 1), providerUsage(10, 5), price);
  const later = usageOfCall(run("s", 2), providerUsage(1, 1), price);
  expect(addUsage(later, earlier)).toBe(later);
  expect(addUsage(earlier, later)).toBe(later);
  // Tickets restart in a copied thread.
  const copied = { ...later, runId: "c", place: { threadId: "copy", ticket: 1 } };
  expect(addUsage(later, copied)).toBe(copied);
  expect(addUsage(later, later)).toMatchObject({ calls: 2, place: { threadId: "t", ticket: 2 } });
});

test("combines the outer budget with a nested agent's budget, offset by prior usage", () => {
  const before = { tokens: 1_000, cost: 2 };
  expect(effectiveBudget(undefined, { tokens: 500 }, before)).toEqual({ tokens: 1_500 });
  expect(effectiveBudget({ tokens: 1_200, cost: 9 }, { tokens: 500 }, before)).toEqual({ tokens: 1_200, cost: 9 });
  expect(effectiveBudget({ tokens: 2_000 }, { tokens: 500, cost: 1 }, before)).toEqual({ tokens: 1_500, cost: 3 });
});

test("includes the next prompt's minimum size in the budget check", () => {
  const used = { ...noUsage("r"), inputTokens: 60, outputTokens: 20, cost: 0.5, lastInputTokens: 20 };
  const check = (budget: object) => () => checkBudget(budget, used, price);
  for (const budget of [{}, { tokens: 100 }, { cost: 0.6 }]) expect(check(budget)).not.toThrow();
  expect(check({ tokens: 99 })).toThrow(errorWith("BudgetExceeded", { kind: "tokens", used: 80, allowed: 99 }, 20));
  expect(check({ tokens: 80 })).toThrow(errorWith("BudgetExceeded", { kind: "tokens", used: 80, allowed: 80 }));
  expect(check({ tokens: 0 })).toThrow(errorWith("BudgetExceeded", { kind: "tokens", used: 80, allowed: 0 }));
  expect(check({ cost: 0.5 })).toThrow(errorWith("BudgetExceeded", { kind: "cost", used: 0.5, allowed: 0.5 }));
  expect(() => checkBudget({ cost: 1 }, used, undefined)).toThrow(
    errorWith("FailedPrecondition", {}, "budget.cost", "price"),
  );
});

test("a run's budget overrides the agent's field by field", () => {
  expect(effectiveBudget({ tokens: 5 }, { tokens: 9, cost: 1 })).toEqual({ tokens: 5, cost: 1 });
  const unset = { tokens: undefined, cost: undefined } as object;
  expect(effectiveBudget(unset, { tokens: 9, cost: 1 })).toEqual({ tokens: 9, cost: 1 });
  expect(effectiveBudget(undefined, { tokens: 9 })).toEqual({ tokens: 9 });
  expect(effectiveBudget(undefined, undefined)).toBeUndefined();
});

test("rejects a budget if the model does not report usage", () => {
  expect(() => checkUsageReported(providerUsage(1, 1))).not.toThrow();
  for (const incomplete of [providerUsage(undefined, 1), providerUsage(1, undefined)]) {
    expect(() => checkUsageReported(incomplete)).toThrow(errorWith("FailedPrecondition", {}, "includeUsage"));
  }
});

test("rejects an invalid budget or price", () => {
  for (const given of [null, 5, "5", [5], true]) {
    expect(() => checkBudgetOption(given as never, "budget")).toThrow(invalidField("budget"));
    expect(() => checkPrice(given as never, "price")).toThrow(invalidField("price"));
  }
  const endless = { inputPerMillion: Number.POSITIVE_INFINITY, outputPerMillion: 1 };
  expect(() => checkPrice(endless, "price")).toThrow(invalidField("price.inputPerMillion"));
});
