import { useQuery } from "@tanstack/react-query";
import { client } from "../../api/client.ts";
import {
  type GetTimelineResponse,
  isUnfinished,
  type Run,
  type RunTask,
  type TimelineStep,
  toMs,
} from "../../api/messages.ts";
import { liveRefreshMs } from "../../api/queries.ts";
import { readEarlierRuns } from "../../api/run-chains.ts";

/** One run of a chain. */
export interface ChainPart {
  readonly run: Run;
  readonly steps: readonly TimelineStep[];
  readonly endedAtMs?: number | undefined;
  readonly tasks?: readonly RunTask[];
}

export interface ChainTimeline extends GetTimelineResponse {
  readonly earlierRuns: readonly ChainPart[];
  /** Whether some earlier runs are missing. */
  readonly isPartial: boolean;
}

export interface HistoryProps {
  /** The chain's latest run. */
  readonly run: Run;
  readonly nowMs: number;
  /** Absent while it loads. */
  readonly timeline: ChainTimeline | undefined;
  readonly parts: readonly ChainPart[];
  /** The one run that the URL selects, if any. */
  readonly onlyPart: ChainPart | undefined;
}

/** Follows the timeline of a chain's latest run, after those of its earlier runs. Each request fetches only new steps. */
export function useTimeline(run: Run, enabled: boolean) {
  const { runId } = run;
  return useQuery<ChainTimeline>({
    queryKey: ["timeline", runId],
    queryFn: async ({ client: cache, queryKey, signal }) => {
      const known = cache.getQueryData<ChainTimeline>(queryKey);
      if (known?.progress === "ended") return known;
      const { earlierRuns, isPartial } = known ?? (await readEarlierParts(run, signal));
      const page = await client.getTimeline({ runId, after: known?.cursor }, { signal });
      return { ...page, earlierRuns, isPartial, steps: [...(known?.steps ?? []), ...page.steps] };
    },
    enabled,
    structuralSharing: false,
    refetchInterval: ({ state }) => state.data?.progress !== "ended" && liveRefreshMs,
  });
}

/** Returns when one run of a chain was admitted, and when it ended. */
export function timesOf({ run, steps, endedAtMs }: ChainPart, nowMs: number): { startMs: number; endMs: number } {
  const startMs = toMs(run.createdAt);
  const endMs = isUnfinished(run) ? nowMs : (endedAtMs ?? steps.at(-1)?.atMs ?? startMs);
  return { startMs, endMs: Math.max(startMs, endMs) };
}

/** Reads a whole chain once. */
export async function readChain(latest: Run, signal: AbortSignal) {
  const { earlierRuns, isPartial } = await readEarlierParts(latest, signal);
  return { parts: [...earlierRuns, await readPart(latest, signal)], isPartial };
}

async function readEarlierParts(latest: Run, signal: AbortSignal) {
  const { runs, isPartial } = await readEarlierRuns(latest, signal);
  return { earlierRuns: await Promise.all(runs.map((run) => readPart(run, signal))), isPartial };
}

async function readPart(run: Run, signal: AbortSignal, after = 0): Promise<ChainPart> {
  const { steps, cursor, progress, endedAtMs } = await client.getTimeline({ runId: run.runId, after }, { signal });
  if (progress !== "more") return { run, steps, endedAtMs };
  const rest = await readPart(run, signal, cursor);
  return { ...rest, steps: [...steps, ...rest.steps] };
}
