import type { ModelAccounting } from "../../../engine/graph/execution-plan.ts";
import type { Budget } from "../../../engine/graph/nodes/node-context.ts";
import type { Price } from "../../../run/model-price.ts";

interface AccountingOptions {
  readonly budget?: Budget | undefined;
  readonly price?: Price | ModelAccounting["priceOf"] | undefined;
}

/** A plain `price` describes only the agent's own model, which is a provider's object or a string ID. */
export function createModelAccounting({ budget, price }: AccountingOptions, ownModel: unknown): ModelAccounting {
  const ownId = typeof ownModel === "string" ? ownModel : (ownModel as { modelId?: string } | undefined)?.modelId;
  return {
    budget,
    priceOf: typeof price === "function" ? price : ({ modelId }) => (modelId === ownId ? price : undefined),
  };
}

/** Returns the price that an AI SDK call states for itself, as `providerOptions.agentmatic.price`. */
export function readCallPrice(providerOptions: unknown): Price | undefined {
  return (providerOptions as { readonly agentmatic?: { readonly price?: Price } } | undefined)?.agentmatic?.price;
}
