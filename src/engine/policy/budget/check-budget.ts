/** Enforces a run's token and cost budget. */
import { AgentmaticError } from "../../../errors.ts";
import { minPromptCost, type Price } from "../../../run/model-price.ts";
import type { Spending } from "../../../run/model-usage.ts";
import type { BudgetLimits } from "../../../run/request/chain-limits.ts";

/**
 * Returns the limits on the run's total usage, or undefined if there are none. For a top-level agent, the run's limits
 * override the agent's. For a nested agent both apply, and the agent's limits are offset by the usage in `before`.
 */
export function effectiveBudget(
  run: BudgetLimits | undefined,
  agent: BudgetLimits | undefined,
  before?: Required<BudgetLimits>,
): BudgetLimits | undefined {
  if (!run && !(agent && before)) return agent;
  if (!agent) return run;
  const limits: { tokens?: number; cost?: number } = {};
  for (const kind of ["tokens", "cost"] as const) {
    const [runLimit, agentLimit] = [run?.[kind], agent[kind]];
    const limit =
      before && agentLimit !== undefined
        ? Math.min(runLimit ?? Number.POSITIVE_INFINITY, before[kind] + agentLimit)
        : (runLimit ?? agentLimit);
    if (limit !== undefined) limits[kind] = limit;
  }
  return limits;
}

/** Returns the least that is left of several budgets, which is infinite for a kind that none of them limits. */
export function remainingBudget(...budgets: (readonly [BudgetLimits | undefined, Spending])[]): Required<BudgetLimits> {
  const left = (kind: keyof BudgetLimits, spent: (used: Spending) => number) =>
    Math.min(...budgets.map(([budget, used]) => (budget?.[kind] ?? Number.POSITIVE_INFINITY) - spent(used)));
  return {
    tokens: left("tokens", ({ inputTokens, outputTokens }) => inputTokens + outputTokens),
    cost: left("cost", ({ cost }) => cost),
  };
}

/**
 * Checks the budget before a model call.
 *
 * @throws `BudgetExceeded` if the budget is exhausted, or a prompt as long as the previous one would exceed it.
 * @throws `FailedPrecondition` if there is a cost limit but no price.
 */
export function checkBudget(
  budget: BudgetLimits,
  used: Spending & { readonly lastInputTokens: number },
  price: Price | undefined,
  field = "budget",
): void {
  const { tokens, cost } = budget;
  if (tokens !== undefined) {
    checkRemaining(field, "tokens", tokens, used.inputTokens + used.outputTokens, used.lastInputTokens);
  }
  if (cost === undefined) return;
  if (!price)
    throw new AgentmaticError(
      "FailedPrecondition",
      `${field}.cost: requires the model's price; set the agent's price option, or pass a price with the call`,
    );
  checkRemaining(field, "cost", cost, used.cost, minPromptCost(used.lastInputTokens, price));
}

function checkRemaining(field: string, kind: "tokens" | "cost", allowed: number, used: number, next: number): void {
  if (used < allowed && used + next <= allowed) return;
  const more = used < allowed ? `, and the next call takes at least ${rounded(next)}` : "";
  const text = `${field}.${kind} is ${rounded(allowed)}, but the run has used ${rounded(used)}${more}. Raise the budget to continue.`;
  throw new AgentmaticError("BudgetExceeded", text, {
    details: { kind, used, allowed, ...(field !== "budget" && { limit: "chain" }) },
  });
}

/** Removes floating-point noise for display. */
function rounded(value: number): number {
  return Number(value.toPrecision(6));
}
