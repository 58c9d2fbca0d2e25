/** Checks an agent's `budget` option, and that its model reports what a budget needs. */
import type { LanguageModelV4Usage } from "@ai-sdk/provider";
import type { Budget } from "../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError, checkNames, invalid } from "../../../errors.ts";
import { budgetNames } from "../../../run/request/chain-limits.ts";
import { isObject } from "../../../run/request/field-validators.ts";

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
