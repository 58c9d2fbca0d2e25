/** The statistics of the period in the URL, and the filters of the run list that find the runs behind each number. */
import { client } from "../../api/client.ts";
import type { RunCounts } from "../../api/messages.ts";
import { useSearch } from "../../api/queries.ts";
import { type Params, useRoute } from "../../router.ts";

export const periods = [
  { hours: 1, label: "1 hour" },
  { hours: 24, label: "24 hours" },
  { hours: 168, label: "7 days" },
  { hours: 720, label: "30 days" },
] as const;

const statsRefreshMs = 5_000;

export interface Period {
  readonly sinceMs: number;
  readonly untilMs: number;
}

/** The counts that the pages show. With `isEnding`, a count covers runs that ended in the period; without it, the current runs. */
export const measures = {
  succeeded: { label: "Succeeded", tone: "good", statuses: ["succeeded"], isEnding: true },
  failed: { label: "Failed", tone: "bad", statuses: ["failed", "dead"], isEnding: true },
  cancelled: { label: "Cancelled", tone: "neutral", statuses: ["cancelled"], isEnding: true },
  running: { label: "Running", tone: "info", statuses: ["running"], isEnding: false },
  waiting: { label: "Waiting", tone: "warn", statuses: ["interrupted"], isEnding: false },
  backlog: { label: "Backlog", tone: "violet", statuses: ["queued"], isEnding: false },
} as const;

export type Measure = (typeof measures)[keyof typeof measures];

export function usePeriodHours(): number {
  const { hours } = useRoute().params;
  return periods.find((period) => period.hours === Number(hours))?.hours ?? 24;
}

export function useStats(graph: string | undefined, intervals: number) {
  const hours = usePeriodHours();
  const read = () => client.getStats({ graph, intervals, sinceMs: Date.now() - hours * 3_600_000 });
  return useSearch(["stats", graph, hours], read, false, statsRefreshMs);
}

export function countOf(counts: Partial<Omit<RunCounts, "$typeName">> | undefined, { statuses }: Measure): number {
  return statuses.reduce((sum, status) => sum + (counts?.[status] ?? 0), 0);
}

/** The statistics count child runs, so the list must include them. */
export function runsOf(graph: string | undefined, ended?: Period, filter?: Params): Params {
  const range = ended && { endedSince: String(ended.sinceMs), endedUntil: String(ended.untilMs) };
  return { graph, ...filter, ...range, children: "include" };
}

export function measuredRuns(graph: string | undefined, period: Period, { statuses, isEnding }: Measure): Params {
  return runsOf(graph, isEnding ? period : undefined, { status: statuses.join() });
}
