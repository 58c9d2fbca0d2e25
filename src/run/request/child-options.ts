/** The limits of child runs. Agents check them when they are built, without loading the code that runs children. */
import { checkRunBudget } from "./chain-limits.ts";
import { checkCount } from "./field-validators.ts";

export const maxChildDepth = 8;
export const maxChildren = 20_000;
const maxTimeoutMs = 1e13;

/** Throws `InvalidArgument`, naming the field. */
export function checkChildLimits(
  {
    concurrency,
    timeout,
    budget,
  }: { readonly concurrency?: number; readonly timeout?: number; readonly budget?: unknown },
  prefix: string,
): void {
  if (concurrency !== undefined) checkCount(`${prefix}concurrency`, concurrency, 1, maxChildren);
  if (timeout !== undefined) checkCount(`${prefix}timeout`, timeout, 1, maxTimeoutMs);
  if (budget !== undefined) checkRunBudget(`${prefix}budget`, budget);
}
