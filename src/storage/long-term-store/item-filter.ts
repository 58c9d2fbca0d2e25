/** Filters on the values of store items, with the operators of LangGraph's `BaseStore`. */

import { invalid } from "../../errors.ts";
import { checkJsonObject, definedEntries } from "../../run/request/check-metadata.ts";
import { isObject } from "../../run/request/field-validators.ts";
import type { Json, JsonObject } from "../../run/request/json-types.ts";
import { canonicalJson } from "../../run/request/metadata.ts";
import { compareCodePoints } from "../checkpoint/code-point-order.ts";

type Condition = (actual: Json | undefined) => boolean;

const maxFilterBytes = 64 * 1024;

/** Throws `InvalidArgument` for an unknown operator or an unsuitable operand. */
export function compileFilter(filter: JsonObject): (value: JsonObject) => boolean {
  checkJsonObject("filter", filter, maxFilterBytes);
  const tests = definedEntries(filter).flatMap(([field, expected]) => {
    const hasOperators = isObject(expected) && Object.keys(expected).some((key) => key.startsWith("$"));
    return definedEntries(hasOperators ? (expected as JsonObject) : { $eq: expected }).map(([operator, operand]) => {
      const condition = compileOperator(`filter.${field}.${operator}`, operator, operand);
      return (value: JsonObject) => condition(Object.hasOwn(value, field) ? value[field] : undefined);
    });
  });
  return (value) => tests.every((test) => test(value));
}

function compileOperator(path: string, operator: string, operand: Json): Condition {
  switch (operator) {
    case "$eq":
      return isOneOf(path, [operand]);
    case "$ne":
      return not(isOneOf(path, [operand]));
    case "$in":
      return isOneOf(path, operand);
    case "$nin":
      return not(isOneOf(path, operand));
    case "$gt":
      return (actual) => compare(actual, operand) > 0;
    case "$gte":
      return (actual) => compare(actual, operand) >= 0;
    case "$lt":
      return (actual) => compare(actual, operand) < 0;
    case "$lte":
      return (actual) => compare(actual, operand) <= 0;
    default:
      throw invalid(path, "is not an operator; use $eq, $ne, $gt, $gte, $lt, $lte, $in or $nin");
  }
}

function isOneOf(path: string, values: Json): Condition {
  if (!Array.isArray(values)) throw invalid(path, "must be a list");
  const allowed = new Set(values.map(canonicalJson));
  return (actual) => actual !== undefined && allowed.has(canonicalJson(actual));
}

function not(condition: Condition): Condition {
  return (actual) => !condition(actual);
}

/** Orders two numbers or two strings. Any other pair gives NaN, which fails every comparison. */
function compare(actual: Json | undefined, operand: Json): number {
  if (typeof actual === "number" && typeof operand === "number") return actual - operand;
  return typeof actual === "string" && typeof operand === "string" ? compareCodePoints(actual, operand) : Number.NaN;
}
