/** Validates the metadata of runs and threads, and other JSON objects. */
import { invalid } from "../../errors.ts";
import { isPlainObject } from "./field-validators.ts";
import type { JsonObject } from "./json-types.ts";
import { maxJsonDepth } from "./measure-json.ts";

const maxMetadataKeys = 64;
const maxMetadataBytes = 16 * 1024;
const encoder = new TextEncoder();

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

/** Throws `InvalidArgument`, naming the part that JSON cannot represent. */
export function checkJson(path: string, value: unknown, depth = 0): void {
  if (depth >= maxJsonDepth) throw invalid(path, `must be nested fewer than ${maxJsonDepth} levels deep`);
  if (Array.isArray(value)) {
    for (const [index, item] of value.entries()) checkJson(`${path}[${index}]`, item, depth + 1);
  } else if (isPlainObject(value)) {
    for (const [key, item] of definedEntries(value)) checkJson(`${path}.${key}`, item, depth + 1);
  } else if (value !== null && typeof value !== "string" && typeof value !== "boolean" && !Number.isFinite(value)) {
    throw invalid(path, "must be a string, a finite number, a boolean, null, a list or a plain object");
  }
}

export function definedEntries<T>(object: Readonly<Record<string, T>>): [string, T][] {
  return Object.entries(object).filter(([, value]) => value !== undefined);
}
