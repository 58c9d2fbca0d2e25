import { useQuery } from "@tanstack/react-query";
import { client } from "../../api/client.ts";
import type { GetTimelineResponse, Run, TimelineStep } from "../../api/messages.ts";
import { liveRefreshMs } from "../../api/queries.ts";
import { readEarlierRuns } from "../../api/run-chains.ts";

interface EarlierRun {
  readonly run: Run;
  readonly steps: readonly TimelineStep[];
}

export interface ChainTimeline extends GetTimelineResponse {
  readonly earlierRuns: readonly EarlierRun[];
}

/** Follows the timeline of a chain's latest run, after those of its earlier runs. Each request fetches only new steps. */
export function useTimeline(run: Run) {
  const { runId } = run;
  return useQuery<ChainTimeline>({
    queryKey: ["timeline", runId],
    queryFn: async ({ client: cache, queryKey, signal }) => {
      const known = cache.getQueryData<ChainTimeline>(queryKey);
      if (known?.progress === "ended") return known;
      const withSteps = async (ended: Run) => ({ run: ended, steps: await readSteps(ended, signal) });
      const earlierRuns =
        known?.earlierRuns ?? (await Promise.all((await readEarlierRuns(run, signal)).map(withSteps)));
      const page = await client.getTimeline({ runId, after: known?.cursor }, { signal });
      return { ...page, earlierRuns, steps: [...(known?.steps ?? []), ...page.steps] };
    },
    structuralSharing: false,
    refetchInterval: ({ state }) => state.data?.progress !== "ended" && liveRefreshMs,
  });
}

async function readSteps({ runId }: Pick<Run, "runId">, signal: AbortSignal, after = 0): Promise<TimelineStep[]> {
  const { steps, cursor, progress } = await client.getTimeline({ runId, after }, { signal });
  return progress === "more" ? [...steps, ...(await readSteps({ runId }, signal, cursor))] : steps;
}
