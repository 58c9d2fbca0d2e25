/** Holds all model calls of a run to its budget, whichever agents make them. An agent's own state has only that agent's usage. */
import { noSpending, sumSpending } from "../../../run/model-usage.ts";
import type { Budget } from "../../graph/nodes/node-context.ts";
import { BudgetAccount } from "../../policy/budget/budget-account.ts";
import { effectiveBudget } from "../../policy/budget/check-budget.ts";
import type { EarlierUsage, RunScope } from "../../scope/run-scope.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";

const budgetsByAttempt: WeakMap<object, RunBudget> = new WeakMap();

/** Returns undefined if neither the run nor its outermost agent sets a limit. */
export function findRunBudget(attempt: TaskAttempt): RunBudget | undefined {
  const { scope, location } = attempt.outermost.options;
  const { root } = scope.cancellation;
  const limits = effectiveBudget(scope.settings.budget, location.plan.models?.budget);
  const chainLimits = scope.settings.chainLimits?.budget;
  if (!budgetsByAttempt.has(root) && (limits || chainLimits))
    budgetsByAttempt.set(root, new RunBudget(scope, limits, chainLimits));
  return budgetsByAttempt.get(root);
}

export class RunBudget {
  readonly #scope: RunScope;
  readonly #run: BudgetAccount | undefined;
  readonly #chain: BudgetAccount | undefined;
  #reading: Promise<EarlierUsage | undefined> | undefined;

  constructor(scope: RunScope, limits: Budget | undefined, chainLimits: Budget | undefined) {
    this.#scope = scope;
    this.#run = limits && new BudgetAccount(limits);
    this.#chain = chainLimits && new BudgetAccount(chainLimits, noSpending, "chainLimits.budget");
  }

  /** Until `readAccounts` has resolved, these lack the usage of earlier attempts and of children. */
  get accounts(): BudgetAccount[] {
    return [this.#chain, this.#run].filter((account) => account !== undefined);
  }

  /** Returns the accounts to charge for a new request. A replayed request is not charged, because it is part of the earlier usage. */
  async readAccounts(): Promise<BudgetAccount[]> {
    const scope = this.#scope;
    this.#reading ??= scope.readEarlierUsage?.();
    const earlier = await this.#reading;
    const children = (await scope.childRuns?.readUncountedUsage())?.usage ?? noSpending;
    if (this.#run) this.#run.otherUsage = sumSpending([earlier?.run ?? noSpending, children]);
    if (this.#chain) this.#chain.otherUsage = sumSpending([earlier?.total ?? noSpending, children]);
    return this.accounts;
  }
}
