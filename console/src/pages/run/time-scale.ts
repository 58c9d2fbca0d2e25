/** Maps times to positions in the waterfall, and shortens the long stretches in which a run did no work. */

export interface Interval {
  readonly startMs: number;
  readonly endMs: number;
}

export interface TimeScale {
  /** From 0 to 1. */
  positionOf(ms: number): number;
  /** The time from the start of the run to a position. */
  elapsedAt(position: number): number;
  readonly shortened: readonly Interval[];
}

const idleKinds = new Set(["wait", "queue", "handoff"]);
/** A shorter wait keeps its length, even in a very quick run. */
const minShortenedMs = 1_000;
/** The width of one shortened wait, and of all of them together, relative to the time in which the run worked. */
const waitShare = 0.15;
const allWaitsShare = 0.5;

export function timeRangeOf(rows: readonly Interval[]): { startMs: number; durationMs: number } {
  const startMs = rows.reduce((min, row) => Math.min(min, row.startMs), Infinity);
  return { startMs, durationMs: rows.reduce((max, row) => Math.max(max, row.endMs - startMs), 1) };
}

export function createTimeScale(rows: readonly (Interval & { readonly kind: string })[]): TimeScale {
  const { startMs, durationMs } = timeRangeOf(rows);
  const gaps = findGaps(
    rows.filter(({ kind }) => !idleKinds.has(kind)),
    startMs,
    startMs + durationMs,
  );
  const long = gaps.filter((gap) => lengthOf(gap) >= minShortenedMs);
  const workMs = long.reduce((rest, gap) => rest - lengthOf(gap), durationMs);
  const shownMs = workMs * Math.min(waitShare, allWaitsShare / long.length);
  const shortened = workMs > 0 ? long.filter((gap) => lengthOf(gap) > shownMs) : [];
  const compress = (ms: number) =>
    shortened.reduce((shown, gap) => {
      const passedMs = Math.min(Math.max(0, ms - gap.startMs), lengthOf(gap));
      return shown - passedMs * (1 - shownMs / lengthOf(gap));
    }, ms - startMs);
  const totalMs = compress(startMs + durationMs);
  const elapsedAt = (position: number) =>
    shortened.reduce((elapsedMs, gap) => {
      const passedMs = Math.min(Math.max(0, position * totalMs - compress(gap.startMs)), shownMs);
      return elapsedMs + passedMs * (lengthOf(gap) / shownMs - 1);
    }, position * totalMs);
  return { positionOf: (ms) => compress(ms) / totalMs, elapsedAt, shortened };
}

/** Returns the parts of a range that none of the intervals covers. */
function findGaps(intervals: readonly Interval[], startMs: number, endMs: number): Interval[] {
  const gaps: Interval[] = [];
  let coveredMs = startMs;
  for (const next of [...intervals.toSorted((a, b) => a.startMs - b.startMs), { startMs: endMs, endMs }]) {
    if (next.startMs > coveredMs) gaps.push({ startMs: coveredMs, endMs: next.startMs });
    coveredMs = Math.max(coveredMs, next.endMs);
  }
  return gaps;
}

function lengthOf({ startMs, endMs }: Interval): number {
  return endMs - startMs;
}
