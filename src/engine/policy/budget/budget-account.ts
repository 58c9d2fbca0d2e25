/** A budget that concurrent model requests share, with what they have spent since it was opened. */
import { minPromptCost, type Price } from "../../../run/model-price.ts";
import { noSpending, type Spending, sumSpending } from "../../../run/model-usage.ts";
import type { BudgetLimits } from "../../../run/request/chain-limits.ts";
import { checkBudget, remainingBudget } from "./check-budget.ts";

export class BudgetAccount {
  /** The usage that counts towards the limits without passing through this account. */
  otherUsage: Spending;
  readonly #limits: BudgetLimits;
  /** The option that errors name. */
  readonly #field: string;
  #spent: Spending = noSpending;

  constructor(limits: BudgetLimits, otherUsage: Spending = noSpending, field = "budget") {
    this.#limits = limits;
    this.otherUsage = otherUsage;
    this.#field = field;
  }

  /** Throws `BudgetExceeded` if a new request would exceed a limit. */
  check(price: Price | undefined, lastInputTokens: number): void {
    checkBudget(this.#limits, { ...sumSpending([this.otherUsage, this.#spent]), lastInputTokens }, price, this.#field);
  }

  /** Like `check`, after a call. The limits may have been reached, but not exceeded. */
  checkSpent(price: Price | undefined): void {
    const { tokens, cost } = remainingBudget([this.#limits, sumSpending([this.otherUsage, this.#spent])]);
    if (tokens < 0 || cost < 0 || (!price && Number.isFinite(cost))) this.check(price, 0);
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
