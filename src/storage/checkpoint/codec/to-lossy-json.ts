/**
 * Converts state to plain JSON for clients without the state codec. The conversion is lossy: dates, for example, become
 * strings.
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Json } from "../../../run/request/json-types.ts";
import { isInstanceOf, localPrototypeOf } from "../../../util/local-prototype.ts";
import { findSafeErrorFields } from "../../../util/safe-error.ts";
import { toBase64 } from "./base64.ts";
import { maxJsonDepth } from "./from-tagged-json.ts";
import { decodeValue } from "./state-codec.ts";

export function valueToJson(bytes: Uint8Array): Json {
  return toJson(decodeValue(bytes));
}

/**
 * Parts that are already JSON are shared with `value`, because a copy would double the memory of a wide state. Throws
 * `DataLoss` for a value nested deeper than the codec allows.
 */
export function toJson(value: unknown): Json {
  return convert(value, 0, false);
}

/** Like `toJson`, but errors keep only the fields that any reader of a run may see. */
export function toReaderJson(value: unknown): Json {
  return convert(value, 0, true);
}

function convert(value: unknown, depth: number, isForReader: boolean): Json {
  if (value === null || typeof value === "boolean" || typeof value === "string") return value;
  if (typeof value === "number") return Number.isFinite(value) ? value : String(value);
  if (typeof value !== "object") return value === undefined ? null : String(value);
  const text = asText(value);
  if (text !== undefined) return text;
  if (depth > maxJsonDepth)
    throw new AgentmaticError("DataLoss", "A stored value is corrupt: it is nested too deeply.");
  if (Array.isArray(value)) return arrayToJson(value, depth, isForReader);
  if (isInstanceOf(value, Set)) return [...value].map((item) => convert(item, depth + 1, isForReader));
  if (isInstanceOf(value, Map))
    return [...value].map((pair) => pair.map((item: unknown) => convert(item, depth + 1, isForReader)));
  return objectToJson((isForReader && findSafeErrorFields(value)) || value, depth, isForReader);
}

function arrayToJson(array: readonly unknown[], depth: number, isForReader: boolean): Json {
  const items = array.map((item) => convert(item, depth + 1, isForReader));
  return items.every((item, index) => item === array[index]) ? (array as Json) : items;
}

function objectToJson(value: object, depth: number, isForReader: boolean): Json {
  const plain = value instanceof Error ? { name: value.name, message: value.message, ...(value as object) } : value;
  const source = (Object.getPrototypeOf(plain) === Object.prototype ? plain : { ...plain }) as Record<string, unknown>;
  let result = source;
  for (const key of Object.keys(source)) {
    const item = source[key];
    const converted = convert(item, depth + 1, isForReader);
    if (converted === item) continue;
    // Spreading makes every key an own property, so that assigning to `__proto__` is safe.
    if (result === source) result = { ...source };
    if (item === undefined) delete result[key];
    else result[key] = converted;
  }
  return result as Json;
}

/** Whether a value is JSON already. Returns false for a cyclic one. */
export function isJson(value: unknown, depth = 0): value is Json {
  if (typeof value !== "object")
    return typeof value === "string" || typeof value === "boolean" || Number.isFinite(value);
  if (value === null) return true;
  if (depth > maxJsonDepth || (!Array.isArray(value) && localPrototypeOf(value) !== Object.prototype)) return false;
  return Object.values(value).every((item) => isJson(item, depth + 1));
}

function asText(value: object): string | undefined {
  if (isInstanceOf(value, Date)) return Number.isNaN(value.getTime()) ? "Invalid Date" : value.toISOString();
  if (isInstanceOf(value, Uint8Array)) return toBase64(value);
  if (isInstanceOf(value, RegExp) || value instanceof URL) return String(value);
  return undefined;
}
