/** A budget that concurrent model requests share, with what they have spent since it was opened. */
import type { Budget } from "../../../engine/graph/nodes/node-context.ts";
import { checkBudget, remainingBudget } from "./budget.ts";
import { minPromptCost, type Price, type UsageCounts } from "./token-usage.ts";

export type Spending = Omit<UsageCounts, "runId">;

export const noSpending: Spending = { calls: 0, inputTokens: 0, outputTokens: 0, cost: 0 };

export class BudgetAccount {
  /** The usage that counts towards the limits without passing through this account. */
  otherUsage: Spending;
  readonly #limits: Budget;
  /** The option that errors name. */
  readonly #field: string;
  #spent: Spending = noSpending;

  constructor(limits: Budget, otherUsage: Spending = noSpending, field = "budget") {
    this.#limits = limits;
    this.otherUsage = otherUsage;
    this.#field = field;
  }

  /** Throws `BudgetExceeded` if a new request would exceed a limit. */
  check(price: Price | undefined, lastInputTokens: number): void {
    checkBudget(this.#limits, { ...sumSpending([this.otherUsage, this.#spent]), lastInputTokens }, price, this.#field);
  }

  /** Whether `check` would pass after `reserved` had been spent too. */
  allows(price: Price | undefined, lastInputTokens: number, reserved: Spending): boolean {
    const { tokens, cost } = remainingBudget([this.#limits, sumSpending([this.otherUsage, this.#spent, reserved])]);
    const covers = (left: number, next: number) => left > 0 && left >= next;
    return (
      reserved.calls === 0 ||
      (covers(tokens, lastInputTokens) && covers(cost, price ? minPromptCost(lastInputTokens, price) : 0))
    );
  }

  add(response: Spending): void {
    this.#spent = sumSpending([this.#spent, response]);
  }
}

export function sumSpending(parts: readonly Spending[]): Spending {
  const sum = (field: keyof Spending) => parts.reduce((total, part) => total + part[field], 0);
  return { calls: sum("calls"), inputTokens: sum("inputTokens"), outputTokens: sum("outputTokens"), cost: sum("cost") };
}
