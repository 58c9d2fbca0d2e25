/** What a model's tokens cost. */

import { checkNames, invalid, type OptionNames } from "../errors.ts";
import { isObject } from "./request/field-validators.ts";

/** A model's prices per million tokens, in any one currency. */
export interface Price {
  readonly inputPerMillion: number;
  readonly outputPerMillion: number;
  /** The price of input tokens read from the provider's prompt cache. Defaults to `inputPerMillion`. */
  readonly cachedInputPerMillion?: number;
  /** The price of input tokens written to the provider's prompt cache. Defaults to `inputPerMillion`. */
  readonly cacheWritePerMillion?: number;
}

interface BilledTokens {
  /** Includes the tokens that were read from the cache or written to it. */
  readonly input: number;
  readonly output: number;
  readonly cacheRead: number | undefined;
  readonly cacheWrite: number | undefined;
}

const priceNames: OptionNames<Price> = {
  inputPerMillion: true,
  outputPerMillion: true,
  cachedInputPerMillion: true,
  cacheWritePerMillion: true,
};
const million = 1_000_000;

/** Returns 0 without a price. */
export function costOfTokens({ input, output, cacheRead, cacheWrite }: BilledTokens, price: Price | undefined): number {
  if (!price) return 0;
  const read = Math.min(cacheRead ?? 0, input);
  const written = Math.min(cacheWrite ?? 0, input - read);
  const { inputPerMillion, outputPerMillion, cachedInputPerMillion, cacheWritePerMillion } = withDefaults(price);
  const cacheCost = read * cachedInputPerMillion + written * cacheWritePerMillion;
  return ((input - read - written) * inputPerMillion + cacheCost + output * outputPerMillion) / million;
}

export function checkPrice(price: Price | undefined, field: string): void {
  if (price === undefined) return;
  if (!isObject(price)) throw invalid(field, "must be an object with inputPerMillion and outputPerMillion");
  checkNames(`${field}.`, price, priceNames);
  for (const [name, value] of Object.entries(withDefaults(price))) {
    if (!(Number.isFinite(value) && value >= 0)) throw invalid(`${field}.${name}`, "must be a non-negative number");
  }
}

/** Returns the lowest possible cost of a prompt, which the provider may have cached. */
export function minPromptCost(tokens: number, price: Price): number {
  const { inputPerMillion, cachedInputPerMillion, cacheWritePerMillion } = withDefaults(price);
  return (tokens * Math.min(inputPerMillion, cachedInputPerMillion, cacheWritePerMillion)) / million;
}

function withDefaults({
  inputPerMillion,
  outputPerMillion,
  cachedInputPerMillion = inputPerMillion,
  cacheWritePerMillion = inputPerMillion,
}: Price): Required<Price> {
  return { inputPerMillion, outputPerMillion, cachedInputPerMillion, cacheWritePerMillion };
}
