/** Rejects values that the SQLite saver cannot store. */
import { invalid } from "../../../src/errors.ts";
import { checkId, checkZone } from "../../../src/run/ids.ts";

/**
 * Throws `InvalidArgument` for a string that would not round-trip. Node 22 and Deno truncate at NUL, and UTF-8 cannot
 * encode unpaired surrogates.
 */
export function checkText(field: string, text: string): void {
  if (text.includes("\0")) throw invalid(field, "has a NUL character, which the SQLite saver cannot store");
  if (!text.isWellFormed()) throw invalid(field, "is not valid Unicode: it has an unpaired surrogate");
}

/** Throws `InvalidArgument` for NaN. SQLite would store it as NULL, and the thread would never expire. */
export function checkTime(field: string, ms: number): void {
  if (Number.isNaN(ms)) throw invalid(field, "must be a time in epoch milliseconds, got NaN");
}

/** Throws `InvalidArgument` for a malformed ID, or `ResidencyViolation` for an ID from another zone. */
export function checkIds(zone: string, ...ids: string[]): void {
  for (const id of ids) {
    checkId("id", id);
    checkZone(zone, id, id);
  }
}

export function checkNonce(nonce: string): void {
  if (nonce === "") throw invalid("nonce", "must not be empty");
  checkText("nonce", nonce);
}
