/** Limits that span a whole run, across its waits, answers and retries. */
import { checkNames, invalid, type OptionNames } from "../../errors.ts";
import type { RunSpec } from "../run-record.ts";
import { checkCount, checkObject, isObject } from "./field-validators.ts";

/** Limits on the whole of a submission's work, across its waits, answers and retries. Each is unlimited by default. */
export interface ChainLimits {
  /** Fails the work with `DeadlineExceeded` this many milliseconds after its submission, even while it is paused. */
  readonly timeoutMs?: number;
  /** Fails it with `StepLimit` after this many supersteps. Each subgraph call has its own count. */
  readonly maxSteps?: number;
  /** Fails it with `BudgetExceeded` before a model call that would exceed these totals. */
  readonly budget?: { readonly tokens?: number; readonly cost?: number };
}

export type BudgetLimits = NonNullable<ChainLimits["budget"]>;

const limitNames: OptionNames<ChainLimits> = { timeoutMs: true, maxSteps: true, budget: true };
export const budgetNames: OptionNames<BudgetLimits> = { tokens: true, cost: true };
/** About 3,000 years, which keeps the expiry a valid date. */
const maxTimeoutMs = 1e14;

/** Throws `InvalidArgument`, naming the field. */
export function checkChainLimits(limits: ChainLimits): void {
  checkObject("chainLimits", limits);
  checkNames("chainLimits.", limits, limitNames, { timeout: "timeoutMs", tokens: "budget", cost: "budget" });
  const { timeoutMs, maxSteps, budget } = limits;
  if (timeoutMs !== undefined) checkCount("chainLimits.timeoutMs", timeoutMs, 1, maxTimeoutMs);
  if (maxSteps !== undefined) checkCount("chainLimits.maxSteps", maxSteps, 1, 1_000_000_000);
  if (budget !== undefined) checkRunBudget("chainLimits.budget", budget);
}

/** Throws `InvalidArgument`, naming the field. */
export function checkRunBudget(field: string, budget: unknown): void {
  if (!isObject(budget)) throw invalid(field, "must be an object with tokens or cost");
  checkNames(`${field}.`, budget, budgetNames);
  for (const name of ["tokens", "cost"]) {
    const value = budget[name];
    if (value !== undefined && !(typeof value === "number" && Number.isFinite(value) && value >= 0))
      throw invalid(`${field}.${name}`, "must be a number of at least 0");
  }
}

/** Returns when the whole run times out, in Unix milliseconds. */
export function chainExpiryMs(spec: RunSpec, settings: { readonly chainLimits?: ChainLimits }): number | undefined {
  const timeoutMs = settings.chainLimits?.timeoutMs;
  return timeoutMs === undefined ? undefined : spec.createdAtMs + timeoutMs;
}
