/** Enforces a run's token and cost budget. */
import type { LanguageModelV4Usage } from "@ai-sdk/provider";
import type { Budget } from "../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError, checkNames, invalid } from "../../../errors.ts";
import { budgetNames } from "../../../run/request/chain-limits.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { minPromptCost, type Price, type Usage, type UsageCounts } from "./token-usage.ts";

/**
 * Returns the limits on the run's total usage, or undefined if there are none. For a top-level agent, the run's limits
 * override the agent's. For a nested agent both apply, and the agent's limits are offset by the usage in `before`.
 */
export function effectiveBudget(
  run: Budget | undefined,
  agent: Budget | undefined,
  before?: Required<Budget>,
): Budget | undefined {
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
export function remainingBudget(
  ...budgets: (readonly [Budget | undefined, Omit<UsageCounts, "runId">])[]
): Required<Budget> {
  const left = (kind: keyof Budget, spent: (used: Omit<UsageCounts, "runId">) => number) =>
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
  budget: Budget,
  used: Omit<Usage, "runId">,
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
      `${field}.cost: requires the model's price; set the agent's price option`,
    );
  checkRemaining(field, "cost", cost, used.cost, minPromptCost(used.lastInputTokens, price));
}

/** Throws `FailedPrecondition` if the provider omitted the token counts that a budget depends on. */
export function checkUsageReported(reported: LanguageModelV4Usage): void {
  if (reported.inputTokens?.total !== undefined && reported.outputTokens?.total !== undefined) return;
  const text =
    "budget: cannot be enforced because the model does not report token usage; some providers need includeUsage: true";
  throw new AgentmaticError("FailedPrecondition", text);
}

export function checkBudgetOption(budget: Budget | undefined, field: string): void {
  if (budget === undefined) return;
  if (!isObject(budget)) throw invalid(field, "must be an object with tokens or cost");
  checkNames(`${field}.`, budget, budgetNames);
  for (const name of ["tokens", "cost"] as const) {
    const value: unknown = budget[name];
    if (value !== undefined && !(typeof value === "number" && value >= 0)) {
      throw invalid(`${field}.${name}`, "must be a non-negative number");
    }
  }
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
