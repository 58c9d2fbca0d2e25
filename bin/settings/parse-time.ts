/** Reads the ISO 8601 times that commands take. `Date.parse` alone would guess at other text, and has no time zones. */
import { invalid } from "../../src/errors.ts";

const isoPattern = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d(?::?\d\d)?)?)?$/i;
const dayMs = 86_400_000;

/**
 * Returns Unix milliseconds, or undefined for any other text. A time without an offset is in `timeZone`.
 * Without that, it is local, except that a bare ISO date is in UTC, as in JavaScript.
 */
export function parseTime(text: string, timeZone?: string): number | undefined {
  const [, date, time, offset] = isoPattern.exec(text.trim()) ?? [];
  const wallMs = Date.parse(`${date}T${time ?? "00:00"}Z`);
  // `Date.parse` turns 30 February into a day in March.
  if (!date || Number.isNaN(wallMs) || !new Date(date).toISOString().startsWith(date)) return undefined;
  if (timeZone !== undefined && !offset) return fromWallClock(wallMs, timeZone);
  // `Date.parse` needs the minutes of an offset.
  const atMs = time ? Date.parse(`${date}T${time}${offset?.replace(/^.\d\d$/, "$&:00") ?? ""}`) : wallMs;
  return Number.isNaN(atMs) ? undefined : atMs;
}

/** Like `parseTime`, but throws `InvalidArgument` for the flag. */
export function requireTime(flag: string, text: string, timeZone?: string): number {
  const atMs = parseTime(text, timeZone);
  if (atMs !== undefined) return atMs;
  throw invalid(flag, `${text} is not an ISO 8601 time; write it as 2027-01-31 or 2027-01-31T07:00:00Z`);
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

const unitMs: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Parses an ISO date, or an age such as `2h`. Throws `InvalidArgument` that names the flag. */
export function parseTimeOrAge(flag: string, text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  const [, count, unit] = /^(\d+)([smhd])$/.exec(text) ?? [];
  if (unit) return Math.max(0, Date.now() - Number(count) * unitMs[unit]!);
  const atMs = parseTime(text);
  if (atMs !== undefined && atMs >= 0) return atMs;
  throw invalid(flag, `"${text}" is neither an ISO date such as 2027-01-31 nor an age such as 30m, 2h or 7d`);
}
