/** Holds all model calls of a run to its budget, whichever agents make them. An agent's own state has only that agent's usage. */
import type { TaskContext } from "../../../engine/calls/task-context.ts";
import type { Budget, NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { asInfrastructureCall } from "../../../engine/journal/infrastructure-error.ts";
import { retryStoreCall } from "../../../engine/journal/store-retry.ts";
import type { RunScope } from "../../../engine/scope/run-scope.ts";
import { wakeSeriesId } from "../../../run/chain-links.ts";
import { readUsage, sumUsage, type Usage } from "../../../storage/model-calls/read-usage.ts";
import { readChain } from "../../../storage/waits/chain/read-chain.ts";
import { checkBudget, effectiveBudget } from "./budget.ts";
import type { Price } from "./token-usage.ts";

/** What earlier attempts have stored. */
interface EarlierUsage {
  /** Since the last input, answer or retry, which is what `budget` limits. */
  readonly run: Usage;
  /** Since the submission, which is what `chainLimits.budget` limits. */
  readonly chain: Usage;
}

const nothing: Usage = sumUsage([]);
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
  #reading: Promise<EarlierUsage> | undefined;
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
    this.#reading ??= asInfrastructureCall(retryStoreCall(scope.ports, () => readEarlierUsage(scope)));
    this.#earlier = await this.#reading;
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

async function readEarlierUsage({ saver, runId, submittedRunId = runId, attempt }: RunScope): Promise<EarlierUsage> {
  const isContinued = submittedRunId !== runId;
  const current = saver && (isContinued || attempt > 1) ? await saver.getRun(runId) : undefined;
  if (!saver || !current) return { run: nothing, chain: nothing };
  const earlier = isContinued ? (await readChain(saver, current)).filter(({ ticket }) => ticket < current.ticket) : [];
  const series = earlier.filter(({ spec }) => wakeSeriesId(spec.runId) === wakeSeriesId(runId));
  const run = await readUsage(saver, [...series, current]);
  return { run, chain: series.length === earlier.length ? run : await readUsage(saver, [...earlier, current]) };
}
