/** The queries that several pages share. */
import { QueryClient, useMutation, useQuery } from "@tanstack/react-query";
import { useEffect, useRef, useState } from "react";
import type { Progress } from "./bulk-actions.ts";
import { client, isDisconnected, isOutcomeUnknown, messageOf } from "./client.ts";
import { isUnfinished, valuesOf } from "./messages.ts";
import { hasOutcome, postOutcome } from "./outcomes.ts";

export const pageSize = 50;
export const refreshMs = 3_000;
export const slowRefreshMs = 15_000;
export const liveRefreshMs = 1_000;

export const queryClient = new QueryClient({
  defaultOptions: {
    // "always" lets a laptop without a network reach its own server.
    queries: {
      networkMode: "always",
      retry: false,
      gcTime: 30_000,
      refetchInterval: ({ state }) => isDisconnected(state.error) && refreshMs,
    },
    mutations: { networkMode: "always" },
  },
});

/** A change on the server, after which the page's data is fetched again. */
export function useAction<Input = void>(act: (input: Input) => Promise<unknown>) {
  return useMutation({ mutationFn: act, onSettled: () => void queryClient.invalidateQueries() });
}

/**
 * An action that reports its progress, and whose signal aborts when its component unmounts. An error that arrives after that is
 * posted as an outcome with this `title`.
 */
export function useLongAction<Input = void>(
  title: string,
  act: (input: Input, progress: Progress) => Promise<unknown>,
) {
  const [progress, setProgress] = useState({ done: 0, total: 0 });
  const running = useRef<AbortController>(undefined);
  useEffect(() => () => running.current?.abort(), []);
  const action = useAction(async (input: Input) => {
    running.current = new AbortController();
    const { signal } = running.current;
    try {
      await act(input, { signal, report: (done, total = 0) => setProgress({ done, total }) });
    } catch (error) {
      const text = messageOf(error);
      const [tone, verdict] = isOutcomeUnknown(error)
        ? (["warn", "Not confirmed"] as const)
        : (["bad", "Failed"] as const);
      if (signal.aborted && error !== signal.reason && !hasOutcome(text))
        postOutcome({ id: title, tone, title: `${verdict}: ${title}`, text });
      throw error;
    }
  });
  return { ...action, ...progress };
}

/** Polls a search. Redis and S3 answer it by scanning, so a slow search is repeated less often. */
export function useSearch<Page>(
  queryKey: readonly unknown[],
  search: () => Promise<Page>,
  isPaused = false,
  intervalMs = refreshMs,
) {
  return useQuery({
    queryKey,
    queryFn: async () => {
      const startMs = performance.now();
      return { page: await search(), tookMs: performance.now() - startMs };
    },
    select: ({ page }) => page,
    refetchOnWindowFocus: !isPaused,
    refetchInterval: ({ state }) => !isPaused && Math.max(intervalMs, 5 * (state.data?.tookMs ?? 0)),
  });
}

/** The menu and the Inbox page share this query, so their counts agree. */
export function useInbox(after?: string, intervalMs?: number) {
  const search = () => client.searchThreads({ statuses: ["interrupted"], inbox: true, after, limit: pageSize });
  return useSearch(["inbox", after], search, false, intervalMs);
}

export function useGraphs() {
  return useQuery({
    queryKey: ["graphs"],
    queryFn: async () => (await client.listGraphs({})).graphs,
    staleTime: 30_000,
    retryOnMount: false,
  });
}

/** What the token allows. Controls that change something stay hidden until the server has said so. */
export function usePermissions(): { readonly mayWrite: boolean; readonly isTenant: boolean } {
  const { data, isError } = useQuery({
    queryKey: ["permissions"],
    queryFn: () => client.getPermissions({}),
    staleTime: "static",
    retryOnMount: false,
  });
  // A server of an earlier release cannot tell, and refuses each call instead.
  return { mayWrite: data ? !data.isReadOnly : isError, isTenant: data?.tenant !== undefined };
}

export function useRun(runId: string) {
  return useQuery({
    queryKey: ["run", runId],
    queryFn: async () => (await client.get({ runId })).run!,
    enabled: runId !== "",
    refetchInterval: ({ state }) => (state.data && isUnfinished(state.data) ? liveRefreshMs : refreshMs),
  });
}

/** Reads a run for a row of a list, which has less than `Get` returns. */
export function useListedRun(runId: string, enabled: boolean) {
  return useQuery({
    queryKey: ["listed-run", runId],
    queryFn: async ({ signal }) => (await client.get({ runId }, { signal })).run!,
    enabled,
    refetchInterval: slowRefreshMs,
  }).data;
}

export interface StateKey {
  readonly threadId: string;
  readonly checkpointId?: string | undefined;
  readonly ns?: string;
}

/** State can be megabytes, so it is not polled. A new `revision` fetches it again, and meanwhile the old one stays, with its forms. */
export function useThreadState(key: StateKey, revision = "", enabled = true) {
  const stateKey = JSON.stringify(key);
  return useQuery({
    queryKey: ["state", stateKey, revision],
    queryFn: async ({ signal }) => {
      const state = (await client.getState(key, { signal })).state!;
      return { ...state, values: valuesOf(state) };
    },
    enabled,
    placeholderData: (previous, query) => (query?.queryKey[1] === stateKey ? previous : undefined),
    structuralSharing: false,
  });
}
