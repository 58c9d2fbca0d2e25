/** Holds all model calls of a run to its budget, whichever agents make them. An agent's own state has only that agent's usage. */
import type { TaskContext } from "../../../engine/calls/task-context.ts";
import type { Budget, NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import type { EarlierUsage, RunScope } from "../../../engine/scope/run-scope.ts";
import { checkBudget, effectiveBudget } from "./budget.ts";
import type { Price } from "./token-usage.ts";

type Usage = EarlierUsage["run"];

const nothing: Usage = { calls: 0, inputTokens: 0, outputTokens: 0, cost: 0 };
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
  readonly #limits: Budget | undefined;
  readonly #chainLimits: Budget | undefined;
  #reading: Promise<EarlierUsage | undefined> | undefined;
  #earlier: EarlierUsage = { run: nothing, chain: nothing };
  #children: Usage = nothing;
  #spent: Usage = nothing;

  constructor(scope: RunScope, limits: Budget | undefined, chainLimits: Budget | undefined) {
    this.#scope = scope;
    this.#limits = limits;
    this.#chainLimits = chainLimits;
  }

  /** Must precede each `check`. The first call reads the earlier usage, before this attempt has stored any of its own. */
  async refresh(): Promise<void> {
    const scope = this.#scope;
    this.#reading ??= scope.readEarlierUsage?.();
    this.#earlier = (await this.#reading) ?? this.#earlier;
    this.#children = (await scope.childRuns?.readUncountedUsage())?.usage ?? nothing;
  }

  /** Throws `BudgetExceeded` if a new request would exceed a limit. A replayed one is already part of the earlier usage. */
  check(price: Price | undefined, lastInputTokens = 0): void {
    const used = (earlier: Usage) => ({ ...sumUsage([earlier, this.#spent, this.#children]), lastInputTokens });
    if (this.#chainLimits) checkBudget(this.#chainLimits, used(this.#earlier.chain), price, "chainLimits.budget");
    if (this.#limits) checkBudget(this.#limits, used(this.#earlier.run), price);
  }

  add(response: Usage): void {
    this.#spent = sumUsage([this.#spent, response]);
  }
}

function sumUsage(parts: readonly Usage[]): Usage {
  const sum = (field: keyof Usage) => parts.reduce((total, part) => total + part[field], 0);
  return { calls: sum("calls"), inputTokens: sum("inputTokens"), outputTokens: sum("outputTokens"), cost: sum("cost") };
}
