/**
 * Formats Postgres array literals (https://www.postgresql.org/docs/current/arrays.html#ARRAYS-IO). The driver would
 * need an extra query on every new connection to learn the array types.
 */
import { Buffer } from "node:buffer";

export function textArray(values: readonly (string | null)[]): string {
  // Fast path: most values are IDs that need no escaping.
  if (values.length > 0 && values.every((value) => value !== null && !special.test(value)))
    return `{"${values.join('","')}"}`;
  return `{${values.map((value) => (value === null ? "NULL" : quote(value))).join(",")}}`;
}

/** Numbers must be safe integers. */
export function intArray(values: readonly (number | null)[]): string {
  return `{${(values.includes(null) ? values.map((value) => value ?? "NULL") : values).join(",")}}`;
}

export function byteArray(values: readonly (Uint8Array | null)[]): string {
  return `{${values.map((value) => (value === null ? "NULL" : `"\\\\x${hex(value)}"`)).join(",")}}`;
}

export function byteLiteral(value: Uint8Array): string {
  return `\\x${hex(value)}`;
}

/** Testing before replacing is three times faster for strings that need no escaping. */
function quote(value: string): string {
  return special.test(value) ? `"${value.replaceAll(/["\\]/g, "\\$&")}"` : `"${value}"`;
}

const special = /["\\]/;

function hex(value: Uint8Array): string {
  return Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString("hex");
}
