/** Answers a request for statistics. Like a search, it leaves out the runs that a residency rule withholds. */

import { invalid } from "../../../../errors.ts";
import type { RunStats, RunStatsRequest } from "../../../../run/api/run-stats-api.ts";
import { checkCount } from "../../../../run/request/field-validators.ts";
import type { CountPeriod } from "../../../../storage/checkpoint/search-index-interface.ts";
import { checkScope, storesOf } from "../../../../storage/search/execute-search.ts";
import type { DataOptions } from "../data-options.ts";
import { readLineStats } from "./read-line-stats.ts";
import { RunCounter, scanLimit } from "./run-counter.ts";

const dayMs = 86_400_000;
const maxIntervals = 200;

export async function getStats(options: DataOptions, request: RunStatsRequest = {}): Promise<RunStats> {
  checkScope(request);
  const period = parsePeriod(request, options.ports.clock.wallMs());
  const counter = new RunCounter(options, request, period);
  await Promise.all((await storesOf(options.saver)).map(([zone, store]) => counter.countStore(zone, store)));
  const { lines, isPartial } =
    request.graph === undefined
      ? { lines: [], isPartial: false }
      : await readLineStats(options, request, counter.unfinishedIds);
  return {
    sinceMs: period.sinceMs,
    untilMs: period.untilMs,
    workflows: counter.tally.workflows(options.ports.clock.wallMs()),
    failures: counter.tally.failures(),
    lines,
    ...((counter.isPartial || isPartial) && { scanLimit }),
  };
}

function parsePeriod(request: RunStatsRequest, nowMs: number): CountPeriod {
  // The end is exclusive, and a run may have ended in this millisecond.
  const { untilMs = Math.floor(nowMs) + 1, sinceMs = Math.max(0, untilMs - dayMs), intervals = 24 } = request;
  checkCount("intervals", intervals, 1, maxIntervals);
  if (sinceMs > untilMs) throw invalid("sinceMs", "must not be after untilMs, which defaults to now");
  return { sinceMs, untilMs, intervalMs: Math.max(1, Math.ceil((untilMs - sinceMs) / intervals)) };
}
