/** A run's context as callers of the runs service write it, and its canonical form. */

import { ownerFields } from "../owner.ts";
import type { ResidencyRule } from "../run-record.ts";
import type { RunContext } from "../worker-protocol-types.ts";
import { checkContext, checkObject } from "./field-validators.ts";

export interface CallerContext extends Partial<Omit<RunContext, "residency">> {
  /** A zone or region (`"eu"`), a list of them, or `{ regions }`. */
  readonly residency?: string | readonly string[] | ResidencyRule;
}

export const contextFieldNames: readonly (keyof CallerContext)[] = [
  ...ownerFields,
  "correlationId",
  "residency",
  "trace",
];

/** Keeps the fields that a run uses. An application's `contextOf` may return a whole session. */
export function pickContextFields(context: CallerContext | undefined): CallerContext {
  return Object.fromEntries(
    Object.entries(context ?? {}).filter(([name]) => contextFieldNames.includes(name as never)),
  );
}

export function isResidencyShorthand(residency: unknown): residency is string | readonly string[] {
  return typeof residency === "string" || Array.isArray(residency);
}

/** Rewrites `residency` as `{ regions }`. Throws `InvalidArgument` if it is in none of the accepted forms. */
export function normalizeRunContext(context: CallerContext): Partial<RunContext> {
  checkObject("context", context);
  const { residency: given, ...rest } = context;
  if (given === undefined) return rest;
  const residency = isResidencyShorthand(given) ? { regions: [given].flat() } : given;
  checkContext({ residency });
  return { ...rest, residency };
}
