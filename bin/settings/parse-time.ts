/** Reads the times that commands take. `Date.parse` alone would guess the order of day and month, and has no time zones. */
import { invalid } from "../../src/errors.ts";

const isoPattern =
  /^(\d{4})[-/](\d\d?)[-/](\d\d?)(?:[T ](\d\d?):(\d\d)(?::(\d\d)(?:\.(\d+))?)?)? ?(Z|UTC|GMT|[+-]\d\d(?::?\d\d)?)?$/i;
const monthNamePattern = /\b(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)/i;
const zonePattern = /\b(UTC?|GMT|Z|[ECMP][SD]T)\b|:\d\d ?[+-]\d\d:?\d\d\b/i;
const dayMs = 86_400_000;

/**
 * Returns Unix milliseconds, or undefined for text that is invalid or ambiguous. A time without an offset is in `timeZone`.
 * Without that, it is local, except that a bare ISO date is in UTC, as in JavaScript.
 */
export function parseTime(given: string, timeZone?: string): number | undefined {
  const text = given.trim();
  const iso = isoPattern.exec(text);
  if (!(iso ? isCalendarDate(iso) : monthNamePattern.test(text) && /\b\d{4}\b/.test(text))) return undefined;
  const hasZone = iso ? iso[8] !== undefined : zonePattern.test(text);
  // `Date.parse` needs the minutes of an offset.
  const complete = iso?.[4] ? text.replace(/[+-]\d\d$/, "$&:00") : text;
  const isInZone = timeZone !== undefined && !hasZone;
  const atMs = Date.parse(isInZone ? `${iso ? text.replace(/T/i, " ") : text} UTC` : complete);
  if (Number.isNaN(atMs)) return undefined;
  return isInZone ? fromWallClock(atMs, timeZone) : atMs;
}

/** Like `parseTime`, but throws `InvalidArgument` for the flag. */
export function requireTime(flag: string, text: string, timeZone?: string): number {
  const atMs = parseTime(text, timeZone);
  if (atMs !== undefined) return atMs;
  throw invalid(flag, `${text} is not a valid time; put the year first, as in 2027-01-31T07:00:00Z`);
}

/** `Date.parse` turns 30 February into a day in March. */
function isCalendarDate([, year, month, day]: RegExpExecArray): boolean {
  return new Date(Date.UTC(Number(year), Number(month) - 1, Number(day))).getUTCMonth() === Number(month) - 1;
}

/** Like Temporal, this takes the first of two equal times when clocks go back, and moves a skipped time forward. */
function fromWallClock(wallMs: number, timeZone: string): number {
  const [before, after] = [wallMs - dayMs, wallMs + dayMs].map((nearMs) => wallMs - offsetMs(nearMs, timeZone));
  return [before!, after!].find((atMs) => atMs + offsetMs(atMs, timeZone) === wallMs) ?? before!;
}

function offsetMs(atMs: number, timeZone: string): number {
  let formatted: string;
  try {
    formatted = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" }).format(atMs);
  } catch {
    throw invalid("--zone", `${timeZone} is not a time zone; use a name such as Europe/Berlin`);
  }
  const [, sign = "+", hours = 0, minutes = 0] = /GMT([+-])(\d\d):(\d\d)/.exec(formatted) ?? [];
  return (sign === "-" ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000;
}
