/** Makes sure that strings and times fit their Postgres columns. */
import { invalid } from "../../../src/errors.ts";

/** The end of the year 9999, which in hours still fits an `integer` column. */
const maxTimestampMs = 253_402_300_799_999;

/** Clamps and rounds epoch milliseconds for a `bigint` column. NaN becomes 0. */
export function toTimestamp(ms: number): number {
  return Math.floor(Math.min(Math.max(Number.isNaN(ms) ? 0 : ms, 0), maxTimestampMs));
}

/** Throws `InvalidArgument` for a string that a Postgres `text` column cannot store unchanged. */
export function checkText(field: string, value: string): void {
  if (value.includes("\0")) throw invalid(field, "has a NUL character, which Postgres cannot store");
  if (!value.isWellFormed()) throw invalid(field, "is not valid Unicode: it has an unpaired surrogate");
}

export function checkTexts(texts: Readonly<Record<string, string>>): void {
  for (const field in texts) checkText(field, texts[field]!);
}
