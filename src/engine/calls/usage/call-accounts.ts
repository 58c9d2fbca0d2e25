/** Finds the budgets of a model call that is no agent's own step, such as a call in a tool or a task. */

import type { Spending } from "../../../run/model-usage.ts";
import type { ModelAccounting } from "../../graph/execution-plan.ts";
import { nearestUsageTracker } from "../../graph/nodes/usage-tracker-lookup.ts";
import type { BudgetAccount } from "../../policy/budget/budget-account.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import type { RunBudget } from "./run-budget.ts";

/** Counts the model calls inside one tool call of an agent. */
export interface CallTracker {
  /** The accounts that the tool call shares with the others of its step. */
  readonly accounts: readonly BudgetAccount[];
  /** The prices of a `durableCall`, which has no plan of its own. */
  readonly priceOf: ModelAccounting["priceOf"] | undefined;
  /** Adds a call to the agent's `usage`. */
  addCall(spent: Spending): void;
  /** Returns a new account with the agent's budget and its usage so far, or undefined if it has no budget. */
  openAccount(): BudgetAccount | undefined;
}

/** The tracker may come from an earlier release of this package, which lacks its methods. */
export function findCallTracker(attempt: TaskAttempt): Partial<CallTracker> | undefined {
  return nearestUsageTracker(attempt.context);
}

/** Until `readCallAccounts` has resolved, the accounts may show too little usage. */
export function listCallAccounts(attempt: TaskAttempt): BudgetAccount[] {
  const tracker = findCallTracker(attempt);
  return [runBudgetOf(attempt)?.accounts ?? [], tracker?.accounts ?? [], tracker?.openAccount?.() ?? []].flat();
}

export async function readCallAccounts(attempt: TaskAttempt): Promise<BudgetAccount[]> {
  await runBudgetOf(attempt)?.readAccounts();
  return listCallAccounts(attempt);
}

/** Asks the context, because another copy of this package may be executing the run. */
function runBudgetOf({ context }: TaskAttempt): RunBudget | undefined {
  return (context as { readonly runBudget?: RunBudget }).runBudget;
}
