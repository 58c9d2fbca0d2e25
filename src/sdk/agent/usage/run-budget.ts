/** Holds all model calls of a run to its budget, whichever agents make them. An agent's own state has only that agent's usage. */
import type { TaskContext } from "../../../engine/calls/task-context.ts";
import type { Budget, NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import type { EarlierUsage, RunScope } from "../../../engine/scope/run-scope.ts";
import { effectiveBudget } from "./budget.ts";
import { BudgetAccount, noSpending, sumSpending } from "./budget-account.ts";

const budgetsByAttempt: WeakMap<object, RunBudget> = new WeakMap();

/** Returns undefined if neither the run nor `defaults` sets a limit. Only the first call that finds one applies `defaults`. */
export function findRunBudget(context: NodeContext, defaults?: Budget): RunBudget | undefined {
  let root = context as Partial<TaskContext>;
  while (root.outer) root = root.outer;
  const scope = root.taskAttempt?.options.scope;
  if (!scope) return undefined;
  const attempt = scope.cancellation.root;
  const [limits, chainLimits] = [effectiveBudget(root.budget, defaults), root.chainLimits?.budget];
  if (!budgetsByAttempt.has(attempt) && (limits || chainLimits))
    budgetsByAttempt.set(attempt, new RunBudget(scope, limits, chainLimits));
  return budgetsByAttempt.get(attempt);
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

  /**
   * Returns the accounts to charge for a new request. A replayed request is not charged, because it is part of the earlier usage. That
   * usage is read once, before this attempt has stored any of its own.
   */
  async readAccounts(): Promise<BudgetAccount[]> {
    const scope = this.#scope;
    this.#reading ??= scope.readEarlierUsage?.();
    const earlier = await this.#reading;
    const children = (await scope.childRuns?.readUncountedUsage())?.usage ?? noSpending;
    if (this.#run) this.#run.otherUsage = sumSpending([earlier?.run ?? noSpending, children]);
    if (this.#chain) this.#chain.otherUsage = sumSpending([earlier?.total ?? noSpending, children]);
    return [this.#chain, this.#run].filter((account) => account !== undefined);
  }
}
