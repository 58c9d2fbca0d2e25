import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { createContext, useRef } from "react";
import { maxLogLines } from "../../../../src/run/api/run-log-api.ts";
import { client } from "../../api/client.ts";
import { isUnfinished, type LogLine, type Run, revisionOf } from "../../api/messages.ts";
import { liveRefreshMs, refreshMs } from "../../api/queries.ts";

/** The lines of the page's run, for the rows of its tasks. */
export const LogLinesContext = createContext<readonly LogLine[]>([]);

/** Follows a run's log. Each request asks only for the lines that are new. */
export function useRunLog(run: Run) {
  const known = useRef<readonly LogLine[]>([]);
  return useQuery({
    queryKey: ["log", run.runId, revisionOf(run)],
    queryFn: async ({ signal }) => {
      const earlier = known.current;
      const after = earlier.at(-1)?.number ?? 0;
      const { lines: added, cursor, hasEnded } = await client.getLog({ runId: run.runId, after }, { signal });
      // A cursor goes back if the run's history has been pruned.
      const all = cursor < after ? added : [...earlier, ...added];
      const lines = all.filter(({ number }) => number > cursor - maxLogLines);
      known.current = lines;
      return { lines, dropped: cursor - lines.length, hasEnded };
    },
    placeholderData: keepPreviousData,
    refetchInterval: ({ state }) => !state.data?.hasEnded && (isUnfinished(run) ? liveRefreshMs : refreshMs),
  });
}
