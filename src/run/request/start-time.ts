/** The options that delay a run's first node. */

import { invalid } from "../../errors.ts";
import { isInstanceOf } from "../../util/local-prototype.ts";
import { checkCount, checkObject } from "./field-validators.ts";

/** When a submitted run begins. Set at most one of the two. Default: at once. */
export interface StartOptions {
  /** Starts the first node at this time: a `Date`, Unix milliseconds, or ISO 8601 text with an offset. A past time starts it at once. */
  startAt?: Date | number | string | undefined;
  /** Starts the first node this many milliseconds after the run is accepted. */
  delayMs?: number | undefined;
}

/** The stored form of `StartOptions`. A delay counts from the admission, so that the caller's clock does not matter. */
export type StartTime = { readonly atMs: number } | { readonly delayMs: number };

/** About 3,000 years, which keeps the start a valid date. */
const maxStartMs = 1e14;
/** A smaller number would be a time before 1974, so its caller has passed seconds or a duration. */
const minUnixMs = 1e11;
const isoTimePattern = /^\d{4}-\d\d-\d\dT\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)$/;

/** Throws `InvalidArgument`, naming the option. */
export function parseStartTime({ startAt, delayMs }: StartOptions): StartTime | undefined {
  if (startAt !== undefined && delayMs !== undefined) throw invalid("delayMs", "cannot be combined with startAt");
  if (startAt !== undefined) return { atMs: toUnixMs(startAt) };
  if (delayMs === undefined) return undefined;
  if (typeof delayMs === "number" && delayMs >= 0 && delayMs <= maxStartMs) return { delayMs: Math.ceil(delayMs) };
  throw invalid("delayMs", `must be a number of milliseconds from 0 to ${maxStartMs}; for a fixed time, use startAt`);
}

/** Checks the stored form, which a remote caller may have encoded itself. */
export function checkStartTime(start: StartTime): void {
  checkObject("start", start);
  checkCount("start", "atMs" in start ? start.atMs : start.delayMs, 0, maxStartMs);
}

function toUnixMs(time: unknown): number {
  let atMs = Number.NaN;
  if (isInstanceOf(time, Date)) atMs = Math.max(0, time.getTime());
  else if (typeof time === "number" && time >= minUnixMs) atMs = Math.ceil(time);
  else if (typeof time === "string" && isoTimePattern.test(time)) atMs = Math.max(0, Date.parse(time));
  if (atMs <= maxStartMs) return atMs;
  throw invalid("startAt", 'must be a valid Date, Unix milliseconds, or a time such as "2027-01-31T07:00:00Z"');
}
