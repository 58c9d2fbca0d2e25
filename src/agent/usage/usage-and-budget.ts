/** Token and cost accounting, and budget enforcement. */
import type { LanguageModelV4Usage } from "@ai-sdk/provider";
import type { RunHost } from "../../engine/execution/worker-access-for-adapters.ts";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../errors.ts";
import type { Budget, NodeContext } from "../../graph/nodes/node-context.ts";
import { Annotation, type Channel } from "../../graph/state/channels.ts";
import { isObject } from "../../run/request/field-validators.ts";
import { budgetNames } from "../../run/request/run-settings.ts";
import type { Mutable } from "../../util/mutable-type.ts";

/** The model usage of one run. Each run on a thread starts from zero. */
export interface Usage {
  readonly runId: string;
  /** The number of model calls that returned a response. */
  readonly calls: number;
  readonly inputTokens: number;
  readonly outputTokens: number;
  /** The cost in the currency of `Price`, or 0 if no price is set. */
  readonly cost: number;
  /** The input tokens of the latest call, used as a lower bound for the next prompt. */
  readonly lastInputTokens: number;
  /** The run's position on its thread, used to ignore late updates from earlier runs. */
  readonly place?: RunPosition;
}

interface RunPosition {
  readonly threadId: string;
  /** Increases with each run admitted to the thread. */
  readonly ticket: number;
}

/** A model's prices per million tokens, in any one currency. */
export interface Price {
  readonly inputPerMillion: number;
  readonly outputPerMillion: number;
  /** The price of input tokens read from the provider's prompt cache. Defaults to `inputPerMillion`. */
  readonly cachedInputPerMillion?: number;
}

const priceNames: OptionNames<Price> = {
  inputPerMillion: true,
  outputPerMillion: true,
  cachedInputPerMillion: true,
};
const million = 1_000_000;

export function noUsage(runId: string): Usage {
  return { runId, calls: 0, inputTokens: 0, outputTokens: 0, cost: 0, lastInputTokens: 0 };
}

/**
 * The reducer of the `usage` channel. It sums usage within a run and restarts for a new run. Updates from an earlier
 * run are ignored: they arrive when a task finished before an interrupt and the resuming run commits its superstep.
 */
export function addUsage(current: Usage, update: Usage): Usage {
  if (!isUsage(update)) throw invalid("usage", "must be a Usage object, as found in an agent's state");
  if (current.runId !== update.runId) return isEarlier(update, current) ? current : update;
  const { place = update.place } = current;
  const sum: Mutable<Usage> = {
    runId: current.runId,
    calls: current.calls + update.calls,
    inputTokens: current.inputTokens + update.inputTokens,
    outputTokens: current.outputTokens + update.outputTokens,
    cost: current.cost + update.cost,
    lastInputTokens: update.lastInputTokens > 0 ? update.lastInputTokens : current.lastInputTokens,
  };
  if (place) sum.place = place;
  return sum;
}

function isEarlier({ place: position }: Usage, { place: other }: Usage): boolean {
  return position !== undefined && position.threadId === other?.threadId && position.ticket < other.ticket;
}

function isUsage(value: Usage | undefined): value is Usage {
  if (typeof value?.runId !== "string") return false;
  const { calls, inputTokens, outputTokens, cost, lastInputTokens } = value;
  const counts = Number.isFinite(calls) && Number.isFinite(inputTokens) && Number.isFinite(outputTokens);
  return counts && Number.isFinite(cost) && Number.isFinite(lastInputTokens);
}

/** All agents share this instance, so that an identity check shows whether a subgraph tracks usage. */
export const usageChannel: Channel<Usage, Usage> = Annotation<Usage, Usage>({
  reducer: addUsage,
  default: () => noUsage(""),
});

/** Returns `usage` if it belongs to the given run, and zero usage otherwise. */
export function usageForRun(usage: Usage | undefined, runId: string): Usage {
  return usage?.runId === runId ? usage : noUsage(runId);
}

/** Computes the usage of one call. Unreported tokens count as zero; see `checkUsageReported`. */
export function usageOfCall(
  context: Pick<NodeContext, "runId" | "threadId">,
  reported: LanguageModelV4Usage,
  price: Price | undefined,
): Usage {
  const inputTokens = reported.inputTokens?.total ?? 0;
  const outputTokens = reported.outputTokens?.total ?? 0;
  const cached = Math.min(reported.inputTokens?.cacheRead ?? 0, inputTokens);
  const cost = price
    ? ((inputTokens - cached) * price.inputPerMillion +
        cached * cachedPrice(price) +
        outputTokens * price.outputPerMillion) /
      million
    : 0;
  const { runId, threadId } = context;
  const usage = { runId, calls: 1, inputTokens, outputTokens, cost, lastInputTokens: inputTokens };
  const { host } = context as { readonly host?: Pick<RunHost, "ticket"> };
  return host ? { ...usage, place: { threadId, ticket: host.ticket } } : usage;
}

/** Returns the increase in usage since `baseline`. */
export function usageSince(usage: Usage, baseline: Usage): Usage {
  if (usage.runId !== baseline.runId) return noUsage(baseline.runId);
  return {
    runId: usage.runId,
    calls: usage.calls - baseline.calls,
    inputTokens: usage.inputTokens - baseline.inputTokens,
    outputTokens: usage.outputTokens - baseline.outputTokens,
    cost: usage.cost - baseline.cost,
    lastInputTokens: 0,
    ...(usage.place ? { place: usage.place } : {}),
  };
}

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

/**
 * Checks the budget before a model call.
 *
 * @throws `BudgetExceeded` if the budget is exhausted, or a prompt as long as the previous one would exceed it.
 * @throws `FailedPrecondition` if there is a cost limit but no price.
 */
export function checkBudget(budget: Budget, used: Usage, price: Price | undefined): void {
  const { tokens, cost } = budget;
  if (tokens !== undefined) {
    checkRemaining("tokens", tokens, used.inputTokens + used.outputTokens, used.lastInputTokens);
  }
  if (cost === undefined) return;
  if (!price)
    throw new AgentmaticError(
      "FailedPrecondition",
      "budget.cost: requires the model's price; set the agent's price option",
    );
  const leastPrice = Math.min(price.inputPerMillion, cachedPrice(price));
  checkRemaining("cost", cost, used.cost, (used.lastInputTokens * leastPrice) / million);
}

/** Throws `FailedPrecondition` if the provider omitted the token counts that a budget depends on. */
export function checkUsageReported(reported: LanguageModelV4Usage): void {
  if (reported.inputTokens?.total !== undefined && reported.outputTokens?.total !== undefined) return;
  const text =
    "budget: cannot be enforced because the model does not report token usage; some providers need includeUsage: true";
  throw new AgentmaticError("FailedPrecondition", text);
}

export function checkPrice(price: Price | undefined, field: string): void {
  if (price === undefined) return;
  if (!isObject(price)) throw invalid(field, "must be an object with inputPerMillion and outputPerMillion");
  checkNames(`${field}.`, price, priceNames);
  const { inputPerMillion, outputPerMillion, cachedInputPerMillion = 0 } = price;
  for (const [name, value] of Object.entries({ inputPerMillion, outputPerMillion, cachedInputPerMillion })) {
    if (!(Number.isFinite(value) && value >= 0)) throw invalid(`${field}.${name}`, "must be a non-negative number");
  }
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

function cachedPrice({ inputPerMillion, cachedInputPerMillion = inputPerMillion }: Price): number {
  return cachedInputPerMillion;
}

function checkRemaining(kind: "tokens" | "cost", allowed: number, used: number, next: number): void {
  if (used < allowed && used + next <= allowed) return;
  const more = used < allowed ? `, and the next call takes at least ${rounded(next)}` : "";
  const text = `the run has used ${rounded(used)} of the ${rounded(allowed)} ${kind} of its budget${more}`;
  throw new AgentmaticError("BudgetExceeded", text, { details: { kind, used, allowed } });
}

/** Removes floating-point noise for display. */
function rounded(value: number): number {
  return Number(value.toPrecision(6));
}
