import { isObject } from "../../run/request/field-validators.ts";
import { hash } from "../../util/string-hash.ts";

/** Hashes a JSON value, whatever the order of its keys. The hashes are stored, so the encoding must not change. */
export function hashJson(value: unknown): string {
  return hash(JSON.stringify(value, sortKeys));
}

function sortKeys(_key: string, value: unknown): unknown {
  return isObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value;
}
