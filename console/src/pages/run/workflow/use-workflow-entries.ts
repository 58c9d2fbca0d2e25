import { keepPreviousData, useInfiniteQuery } from "@tanstack/react-query";
import { useMemo, useRef } from "react";
import { client } from "../../../api/client.ts";
import { isUnfinished, type Run, RunStatus, revisionOf } from "../../../api/messages.ts";
import { liveRefreshMs, refreshMs } from "../../../api/queries.ts";
import { useRoute } from "../../../router.ts";
import { simplifyTurnTasks } from "../turn-records.ts";

const entriesPerPage = 100;

export type WorkflowEntries = ReturnType<typeof useWorkflowEntries>;

/**
 * Follows a workflow's latest tasks and waits, or the tasks that the URL searches for. Each request reads the run's commits, so a
 * slow one is repeated less often.
 */
export function useWorkflowEntries(run: Run, enabled: boolean) {
  const { search } = useRoute().params;
  const tookMs = useRef(0);
  const query = useInfiniteQuery({
    queryKey: ["entries", run.runId, revisionOf(run), search],
    queryFn: async ({ pageParam: after, signal }) => {
      const startMs = performance.now();
      const request = { runId: run.runId, after, search, limit: entriesPerPage, latest: true, waits: true };
      const page = await client.listTasks(request, { signal });
      tookMs.current = performance.now() - startMs;
      return page;
    },
    initialPageParam: "",
    getNextPageParam: ({ next }) => next || undefined,
    enabled,
    placeholderData: keepPreviousData,
    refetchInterval: ({ state }) =>
      // A loop can return to the same wait between two reads of its run.
      (isUnfinished(run) || run.status === RunStatus.INTERRUPTED) &&
      Math.max(isUnfinished(run) ? liveRefreshMs : refreshMs, 5 * tookMs.current * (state.data?.pages.length ?? 1)),
  });
  const pages = query.data?.pages;
  const lists = useMemo(() => {
    const oldestFirst = pages?.toReversed() ?? [];
    return {
      tasks: oldestFirst.flatMap(({ tasks }) => simplifyTurnTasks(tasks)),
      waits: oldestFirst.flatMap(({ waits }) => waits),
      discardedSubgraphs: new Set(oldestFirst.flatMap(({ discardedSubgraphs }) => discardedSubgraphs)),
    };
  }, [pages]);
  return { ...lists, query, search, inputJson: pages?.[0]?.inputJson };
}
