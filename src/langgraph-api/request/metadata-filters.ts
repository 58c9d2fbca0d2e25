/** Matches a resource's metadata against the filters of searches and authorization handlers. */
import { isObject } from "../../run/request/field-validators.ts";
import type { Json, JsonObject } from "../../run/request/json-types.ts";
import { canonicalJson } from "../../run/request/metadata.ts";

/** For each metadata key, an equal value, `{ $eq }` or `{ $contains }`. */
export type AuthFilter = Readonly<Record<string, unknown>>;

/** An unknown operator or an undefined value matches nothing, so that a mistake in a handler denies access. */
export function matchesFilter(metadata: JsonObject, filter: AuthFilter): boolean {
  return Object.entries(filter).every(([key, condition]) => {
    const operators = isObject(condition) ? Object.entries(condition) : [["$eq", condition] as const];
    return operators.length > 0 && operators.every(([name, operand]) => applyOperator(name, metadata[key], operand));
  });
}

function applyOperator(name: string, actual: Json | undefined, operand: unknown): boolean {
  if (name === "$eq") return isEqual(actual, operand);
  if (name !== "$contains" || !Array.isArray(actual)) return false;
  return [operand].flat().every((wanted) => actual.some((item) => isEqual(item, wanted)));
}

/** Returns the conditions that a metadata index can answer. */
export function equalityConditions(filter: AuthFilter): JsonObject {
  const entries = Object.entries(filter).map(([key, condition]) => [
    key,
    isObject(condition) ? condition.$eq : condition,
  ]);
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

export function hasEntries(object: unknown, wanted: JsonObject = {}): boolean {
  return Object.entries(wanted).every(([key, value]) => isObject(object) && isEqual(object[key], value));
}

function isEqual(actual: unknown, wanted: unknown): boolean {
  return wanted !== undefined && canonicalJson(actual as Json) === canonicalJson(wanted as Json);
}
