/**
 * Postgres array literals (https://www.postgresql.org/docs/current/arrays.html#ARRAYS-IO), written here and not by the
 * driver: it knows array types only after a query of its own on every new connection, and each batch is a row of arrays.
 */
import { Buffer } from "node:buffer";
import { invalid } from "../../src/errors.ts";

export function textArray(values: readonly (string | null)[]): string {
  // Nearly all are ids, which have nothing to escape: they are looked through, and put together, all at once.
  if (values.length > 0 && !values.includes(null) && !special.test(values.join(""))) return `{"${values.join('","')}"}`;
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

/** The end of the year 9999: its hours still are an integer. */
const msMax = 253_402_300_799_999;

/** Wall-clock milliseconds as a bigint column takes them; what is no time at all counts as long ago. */
export function wholeMs(ms: number): number {
  return Math.floor(Math.min(Math.max(Number.isNaN(ms) ? 0 : ms, 0), msMax));
}

/** Throws `InvalidArgument`, naming the field, for a string that Postgres' text cannot hold as it is. */
export function checkText(field: string, value: string): void {
  if (value.includes("\0")) throw invalid(field, "has a NUL character, which Postgres cannot store");
  if (!value.isWellFormed()) throw invalid(field, "has an unpaired surrogate");
}

/** Looking first takes a third of the time. */
function quote(value: string): string {
  return special.test(value) ? `"${value.replaceAll(/["\\]/g, "\\$&")}"` : `"${value}"`;
}

const special = /["\\]/;

function hex(value: Uint8Array): string {
  return Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString("hex");
}
