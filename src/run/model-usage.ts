/** Sums of model calls, and their stored form. */

/** The number of some model calls, their tokens and their cost. */
export interface Spending {
  readonly calls: number;
  readonly inputTokens: number;
  readonly outputTokens: number;
  /** In the currency of the prices. A call without a price costs 0. */
  readonly cost: number;
}

/** The calls of one model. */
export interface ModelUsage extends Spending {
  readonly model: string;
}

export const noSpending: Spending = { calls: 0, inputTokens: 0, outputTokens: 0, cost: 0 };

/** Applications choose the names, so any further ones share an entry. */
const maxModels = 50;
const otherModels = "other models";

export function sumSpending(parts: readonly Spending[]): Spending {
  const sum = (field: keyof Spending) => parts.reduce((total, part) => total + part[field], 0);
  return { calls: sum("calls"), inputTokens: sum("inputTokens"), outputTokens: sum("outputTokens"), cost: sum("cost") };
}

/** Returns one entry for each model, the most expensive first. */
export function sumByModel(parts: readonly ModelUsage[]): ModelUsage[] {
  const sums = new Map<string, Spending>();
  for (const part of parts) {
    const model = sums.has(part.model) || sums.size < maxModels ? part.model : otherModels;
    sums.set(model, sumSpending([sums.get(model) ?? noSpending, part]));
  }
  const entries = [...sums].map(([model, sum]) => ({ model, ...sum }));
  return entries.sort((a, b) => b.cost - a.cost || b.inputTokens - a.inputTokens);
}

/** Returns ASCII without quotes, so that SQL can cut it out of a record. Texts that are joined with a semicolon decode as one. */
export function encodeModelUsage(usage: readonly ModelUsage[]): string {
  const encode = ({ model, calls, inputTokens, outputTokens, cost }: ModelUsage) =>
    [encodeURIComponent(model.toWellFormed()), calls, inputTokens, outputTokens, cost].join();
  return usage.map(encode).join(";");
}

export function decodeModelUsage(text: string | undefined): ModelUsage[] {
  return (text ? text.split(";") : []).map((entry) => {
    const [model = "", ...counts] = entry.split(",");
    const [calls = 0, inputTokens = 0, outputTokens = 0, cost = 0] = counts.map(Number);
    return { model: decodeURIComponent(model), calls, inputTokens, outputTokens, cost };
  });
}

interface Span extends Pick<Spending, "inputTokens" | "outputTokens"> {
  readonly kind: string;
  readonly name: string;
  readonly cost?: number | undefined;
}

/**
 * Returns a run's usage from its record or its timeline, whichever has more calls. The record lacks those since the last pause, and
 * the timeline those whose spans a crash has lost.
 */
export function selectRunUsage(recorded: readonly ModelUsage[], spans: readonly Span[]): ModelUsage[] {
  const calls = spans
    .filter(({ kind }) => kind === "model")
    .map(({ name, cost = 0, ...span }) => ({ ...span, model: name, calls: 1, cost }));
  return sumByModel(calls.length > sumSpending(recorded).calls ? calls : recorded);
}
