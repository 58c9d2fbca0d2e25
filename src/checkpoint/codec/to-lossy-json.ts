/**
 * Converts state to plain JSON for clients without the state codec. The conversion is lossy: dates, for example, become
 * strings.
 */

import { AgentmaticError } from "../../errors.ts";
import type { Json } from "../../run/request/json-types.ts";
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
export function toJson(value: unknown, depth = 0): Json {
  if (value === null || typeof value === "boolean" || typeof value === "string") return value;
  if (typeof value === "number") return Number.isFinite(value) ? value : String(value);
  if (typeof value !== "object") return value === undefined ? null : String(value);
  const text = asText(value);
  if (text !== undefined) return text;
  if (depth > maxJsonDepth)
    throw new AgentmaticError("DataLoss", "A stored value is corrupt: it is nested too deeply.");
  if (Array.isArray(value)) return arrayToJson(value, depth);
  if (value instanceof Set) return [...value].map((item) => toJson(item, depth + 1));
  if (value instanceof Map) return [...value].map((pair) => pair.map((item: unknown) => toJson(item, depth + 1)));
  return objectToJson(value, depth);
}

function arrayToJson(array: readonly unknown[], depth: number): Json {
  const items = array.map((item) => toJson(item, depth + 1));
  return items.every((item, index) => item === array[index]) ? (array as Json) : items;
}

function objectToJson(value: object, depth: number): Json {
  const entries: [string, unknown][] =
    value instanceof Error
      ? [["name", value.name], ["message", value.message], ...Object.entries(value)]
      : Object.entries(value);
  const converted = entries
    .filter(([, item]) => item !== undefined)
    .map(([key, item]) => [key, toJson(item, depth + 1)] as const);
  const unchanged =
    Object.getPrototypeOf(value) === Object.prototype &&
    converted.length === entries.length &&
    converted.every(([, item], index) => item === entries[index]![1]);
  return unchanged ? (value as Json) : Object.fromEntries(converted);
}

function asText(value: object): string | undefined {
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? "Invalid Date" : value.toISOString();
  if (value instanceof Uint8Array) return toBase64(value);
  if (value instanceof RegExp || value instanceof URL) return String(value);
  return undefined;
}
