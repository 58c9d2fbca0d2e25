/** The options and limits of child runs. Agents check them when they are built, without loading the code that runs children. */

import { checkRunBudget } from "./chain-limits.ts";
import { checkCount } from "./field-validators.ts";
import { type ChildOptionName, type RunOptions, runOptionNames, runOptions, runSettings } from "./run-options.ts";

export const maxChildDepth = 8;
export const maxChildren = 20_000;
const maxTimeoutMs = 1e13;

type ChildRunOptionName = ChildOptionName<"call" | "both"> | "concurrency" | "timeout" | "residency";

/** The options that a call may give its child's run: those that the table of run options allows, and three of its own. */
export const childRunOptionNames = Object.fromEntries(
  ["concurrency", "timeout", "residency", ...namesSetByCall()].map((name) => [name, true]),
) as Readonly<Record<ChildRunOptionName, true>>;

/** The run options that a child takes unchanged from its parent. */
export type ParentOptions = Pick<RunOptions, ChildOptionName<"parent">>;

export function pickParentOptions(source: ParentOptions): ParentOptions {
  const names = runOptionNames.filter((name): name is keyof ParentOptions => runOptions[name][1] === "parent");
  return Object.fromEntries(names.map((name) => [name, source[name]]));
}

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

function namesSetByCall(): string[] {
  const rows = Object.entries({ ...runOptions, ...runSettings });
  return rows.flatMap(([name, [, child]]) => (child === "call" || child === "both" ? name : []));
}
