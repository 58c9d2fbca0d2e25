/** Computes the timeouts and budget of a child's run from its own options and what its parent has left. */
import { AgentmaticError, type ErrorValue } from "../../../errors.ts";
import type { ChainLimits } from "../../../run/request/chain-limits.ts";
import type { ChildExtras, Spend } from "./child-log-entries.ts";
import type { Child, ChildLogState } from "./child-log-state.ts";

export interface ChildLimits {
  /** The timeout, which restarts at each wake-up. */
  readonly deadlineMs: number | undefined;
  readonly chainLimits: ChainLimits;
}

interface ChildTimes {
  readonly nowMs: number;
  /** When the child's current try was admitted, if it has been. */
  readonly admittedAtMs?: number;
  readonly createdAtMs?: number | undefined;
}

/** Throws `DeadlineExceeded` if the parent's deadline has passed before the child's admission. */
export function computeChildLimits(
  { spent }: ChildLogState,
  { limits }: Child,
  { timeout = Number.POSITIVE_INFINITY, budget: own }: ChildExtras,
  { nowMs, admittedAtMs, createdAtMs = nowMs }: ChildTimes,
): ChildLimits {
  const { sharedBudget, expiresAtMs = Number.POSITIVE_INFINITY } = limits;
  const endMs = Math.min(expiresAtMs, (admittedAtMs ?? nowMs) + timeout);
  const leftMs = endMs - nowMs;
  if (leftMs <= 0 && admittedAtMs === undefined)
    throw new AgentmaticError("DeadlineExceeded", "The parent's deadline passed before the child could start.", {
      details: { reason: "parent-deadline" },
    });
  const timeoutMs = toTimeout(endMs - Math.min(nowMs, createdAtMs));
  const budget = lowestBudget((kind) => [own?.[kind], shareOf(sharedBudget, spent, kind)]);
  const chainLimits = { ...(timeoutMs && { timeoutMs }), ...(budget && { budget }) };
  return { deadlineMs: toTimeout(Math.min(leftMs, limits.timeoutMs ?? leftMs)), chainLimits };
}

/** Returns the lowest limit of each kind, or undefined if there is none. */
export function lowestBudget(
  limitsOf: (kind: keyof Spend) => readonly (number | undefined)[],
): Partial<Spend> | undefined {
  const lowest = (["tokens", "cost"] as const)
    .map((kind) => [kind, Math.max(0, Math.min(...limitsOf(kind).filter((limit) => limit !== undefined)))] as const)
    .filter(([, limit]) => Number.isFinite(limit));
  return lowest.length > 0 ? Object.fromEntries(lowest) : undefined;
}

/** Names the exhausted budget in the error. For the child's own, `details.limit` is `child`, so the parent can continue. */
export function attributeBudgetError(
  error: ErrorValue,
  { spent }: ChildLogState,
  { limits }: Child,
  { budget }: ChildExtras,
): ErrorValue {
  const { kind, limit, allowed } = error.details ?? {};
  if (limit !== "chain" || (kind !== "tokens" && kind !== "cost")) return error;
  const own = budget?.[kind];
  // A descendant is allowed only a part of the child's budget.
  if (own === undefined || (own !== allowed && own > shareOf(limits.sharedBudget, spent, kind)))
    return { ...error, message: `its parent's budget.${kind} is exhausted. Raise that budget to continue.` };
  return {
    ...error,
    message: `its budget.${kind} of ${own} is exhausted`,
    details: { ...error.details, limit: "child" },
  };
}

export function hasParentTimedOut({ limits, start }: Child, nowMs: number): boolean {
  const { expiresAtMs = Number.POSITIVE_INFINITY, timeoutMs = Number.POSITIVE_INFINITY } = limits;
  return nowMs >= Math.min(expiresAtMs, start.atMs + timeoutMs);
}

function shareOf(shared: Partial<Spend> | undefined, spent: Spend, kind: keyof Spend): number {
  return (shared?.[kind] ?? Number.POSITIVE_INFINITY) - spent[kind];
}

function toTimeout(ms: number): number | undefined {
  return Number.isFinite(ms) ? Math.max(1, Math.ceil(ms)) : undefined;
}
