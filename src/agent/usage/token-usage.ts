/** Counts the tokens that a run uses, and what they cost. */
import type { LanguageModelV4Usage } from "@ai-sdk/provider";
import type { WorkerAccess } from "../../engine/execution/worker-access-for-adapters.ts";
import { checkNames, invalid, type OptionNames } from "../../errors.ts";
import type { NodeContext } from "../../graph/nodes/node-context.ts";
import { Annotation, type Channel } from "../../graph/state/channels.ts";
import { isObject } from "../../run/request/field-validators.ts";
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
  const { host } = context as { readonly host?: Pick<WorkerAccess, "ticket"> };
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

export function checkPrice(price: Price | undefined, field: string): void {
  if (price === undefined) return;
  if (!isObject(price)) throw invalid(field, "must be an object with inputPerMillion and outputPerMillion");
  checkNames(`${field}.`, price, priceNames);
  const { inputPerMillion, outputPerMillion, cachedInputPerMillion = 0 } = price;
  for (const [name, value] of Object.entries({ inputPerMillion, outputPerMillion, cachedInputPerMillion })) {
    if (!(Number.isFinite(value) && value >= 0)) throw invalid(`${field}.${name}`, "must be a non-negative number");
  }
}

/** Returns the lowest possible cost of a prompt, which the provider may have cached. */
export function minPromptCost(tokens: number, price: Price): number {
  return (tokens * Math.min(price.inputPerMillion, cachedPrice(price))) / million;
}

function cachedPrice({ inputPerMillion, cachedInputPerMillion = inputPerMillion }: Price): number {
  return cachedInputPerMillion;
}
