/** Runtime validation of caller input. Each error names the invalid field. */

import { invalid } from "../../errors.ts";
import { localPrototypeOf } from "../../util/local-prototype.ts";
import { type EventKind, eventKinds, isNotice } from "../events/run-event.ts";
import { checkName } from "../ids.ts";
import { checkOwner, ownerFields } from "../owner.ts";
import type { RunContext } from "../worker-protocol-types.ts";

/** Throws `InvalidArgument` unless the value is a whole number within the bounds. */
export function checkCount(field: string, value: unknown, min: number, max: number): void {
  if (typeof value === "number" && Number.isInteger(value) && value >= min && value <= max) return;
  throw invalid(field, `must be a whole number from ${min} to ${max}`);
}

/** Throws `InvalidArgument` unless the value is undefined or a positive duration of at most one day. */
export function checkMs(field: string, value: unknown): void {
  if (value === undefined) return;
  if (typeof value === "number" && value > 0 && value <= dayMs) return;
  throw invalid(field, `must be a positive number of milliseconds, at most ${dayMs}`);
}

const dayMs = 86_400_000;

export function checkOneOf(field: string, value: unknown, allowed: readonly string[]): void {
  if (value === undefined || (typeof value === "string" && allowed.includes(value))) return;
  throw invalid(field, `must be one of ${allowed.join(", ")}`);
}

export function checkSignal(field: string, value: unknown): void {
  if (value === undefined || value instanceof AbortSignal) return;
  throw invalid(field, "must be an AbortSignal");
}

export function checkKinds(field: string, kinds: unknown): asserts kinds is readonly EventKind[] {
  const allowed = eventKinds.filter((kind) => !isNotice(kind));
  if (!Array.isArray(kinds)) throw invalid(field, "must be a list");
  for (const kind of kinds) if (kind === undefined || !allowed.includes(kind)) checkOneOf(field, kind ?? "", allowed);
}

/** The default maximum length of a name. The RPC layer rejects longer ones. */
export const maxNameLength = 1_024;

/** Throws `InvalidArgument`, naming the field. */
export function checkLength(field: string, name: string): void {
  if (name.length > maxNameLength)
    throw invalid(field, `has a length of ${name.length}, which exceeds the limit of ${maxNameLength}`);
}

/** Throws `InvalidArgument` if a context field has the wrong type or is too long. */
export function checkContext(context: unknown): asserts context is Partial<RunContext> {
  if (!isObject(context)) throw invalid("context", "must be an object");
  checkStrings(context, "", [...ownerFields, "correlationId"]);
  const { trace, residency, caller, user, correlationId } = context;
  if (typeof caller === "string") checkLength("caller", caller);
  if (typeof user === "string") checkLength("user", user);
  checkOwner(context);
  if (typeof correlationId === "string") checkName("correlationId", correlationId);
  if (trace !== undefined) {
    if (!isObject(trace) || typeof trace.traceparent !== "string") {
      throw invalid("trace", "must be an object with a traceparent string (W3C Trace Context)");
    }
    // No length check: oversized values are dropped when the trace context is stored.
    checkStrings(trace, "trace.", ["tracestate", "baggage"]);
  }
  if (residency === undefined) return;
  const regions: unknown = isObject(residency) ? residency.regions : undefined;
  if (!Array.isArray(regions) || regions.some((region) => typeof region !== "string" || region === "")) {
    throw invalid("residency.regions", "must be a list of region names");
  }
  if (regions.length === 0) throw invalid("residency.regions", "is empty, which allows no region at all");
  for (const region of regions) checkName("residency.regions", region);
}

function checkStrings(values: Readonly<Record<string, unknown>>, prefix: string, fields: readonly string[]): void {
  for (const field of fields) {
    const value = values[field];
    if (value !== undefined && typeof value !== "string") throw invalid(`${prefix}${field}`, "must be a string");
  }
}

export function checkBoolean(field: string, value: unknown): void {
  if (typeof value !== "boolean") throw invalid(field, "must be true or false");
}

/** Throws `InvalidArgument` for an option that is set to anything else, such as the text "false" from an environment variable. */
export function checkBooleanOptions<Options extends object>(
  options: Options,
  names: readonly (keyof Options & string)[],
  prefix = "",
): void {
  for (const name of names) checkBoolean(prefix + name, options[name] ?? false);
}

export function checkObject(field: string, value: unknown): void {
  if (!isObject(value)) throw invalid(field, "must be an object");
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** True for object literals, and false for arrays and class instances. */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (!isObject(value)) return false;
  const prototype = localPrototypeOf(value);
  return prototype === null || prototype === Object.prototype;
}
