import { isObject } from "../../run/request/field-validators.ts";
import { hash } from "../../util/string-hash.ts";

/**
 * Returns a short hash that shows whether a JSON value has changed, whatever the order of its keys. Unlike `hashJson`, it is not
 * cryptographic. The hashes are stored, so the encoding must not change.
 */
export function fingerprintJson(value: unknown): string {
  return hash(JSON.stringify(value, sortKeys));
}

function sortKeys(_key: string, value: unknown): unknown {
  return isObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value;
}
