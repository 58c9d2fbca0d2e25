/** Validates the metadata of runs and threads, and derives the terms by which it is indexed. */
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { invalid } from "../../errors.ts";
import { isObject, isPlainObject } from "./field-validators.ts";
import type { Json, JsonObject } from "./json-types.ts";
import { maxJsonDepth } from "./measure-json.ts";

const maxMetadataKeys = 64;
const maxMetadataBytes = 16 * 1024;
const encoder = new TextEncoder();

/** The number of hexadecimal digits in a term. */
export const termLength = 32;

/** Throws `InvalidArgument` unless the value is a JSON object within the limits for metadata. */
export function checkMetadata(metadata: unknown): asserts metadata is JsonObject {
  checkJsonObject("metadata", metadata, maxMetadataBytes);
  const keys = Object.keys(metadata).length;
  if (keys > maxMetadataKeys)
    throw invalid("metadata", `has ${keys} keys, which exceeds the limit of ${maxMetadataKeys}`);
}

/** Throws `InvalidArgument` unless JSON can represent the object in `maxBytes`. Undefined properties count as absent. */
export function checkJsonObject(field: string, value: unknown, maxBytes: number): asserts value is JsonObject {
  if (!isPlainObject(value)) throw invalid(field, "must be a JSON object");
  checkJson(field, value, 0);
  const bytes = encoder.encode(JSON.stringify(value)).length;
  if (bytes > maxBytes) throw invalid(field, `is ${bytes} bytes, which exceeds the limit of ${maxBytes}`);
}

function checkJson(path: string, value: unknown, depth: number): void {
  if (depth >= maxJsonDepth) throw invalid(path, `must be nested fewer than ${maxJsonDepth} levels deep`);
  if (Array.isArray(value)) {
    for (const [index, item] of value.entries()) checkJson(`${path}[${index}]`, item, depth + 1);
  } else if (isPlainObject(value)) {
    for (const [key, item] of definedEntries(value)) checkJson(`${path}.${key}`, item, depth + 1);
  } else if (value !== null && typeof value !== "string" && typeof value !== "boolean" && !Number.isFinite(value)) {
    throw invalid(path, "must be a string, a finite number, a boolean, null, a list or a plain object");
  }
}

/** Hashes each top-level entry, so that an index needs only equality on short strings. Terms are stored: keep them stable. */
export function metadataTerms(metadata: JsonObject): string[] {
  return definedEntries(metadata).map((entry) => hashJson(entry, termLength));
}

/** Returns the terms that find a thread by the items of a top-level list: one for the list, and one for each item. */
export function listTerms(key: string, items: readonly Json[]): string[] {
  return [...new Set(items.map((item) => hashJson([key, "contains", item], termLength))), hashJson([key], termLength)];
}

/** Returns the first hexadecimal digits of the value's SHA-256. */
export function hashJson(value: Json, digits: number): string {
  return bytesToHex(sha256(encoder.encode(canonicalJson(value)))).slice(0, digits);
}

/** Serializes with sorted keys, so that equal values give equal text. */
export function canonicalJson(value: Json): string {
  return JSON.stringify(value, (_key, item: unknown) =>
    isObject(item) ? Object.fromEntries(Object.entries(item).sort(([a], [b]) => (a < b ? -1 : 1))) : item,
  );
}

export function definedEntries<T>(object: Readonly<Record<string, T>>): [string, T][] {
  return Object.entries(object).filter(([, value]) => value !== undefined);
}
