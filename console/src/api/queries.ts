/** The queries that several pages share. */
import { QueryClient, useMutation, useQuery } from "@tanstack/react-query";
import { useEffect, useRef, useState } from "react";
import type { Progress } from "./bulk-actions.ts";
import { client, isDisconnected } from "./client.ts";
import { isUnfinished, valuesOf } from "./messages.ts";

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

/** An action that reports its progress, and is told to stop when its component unmounts. */
export function useLongAction<Input = void>(act: (input: Input, progress: Progress) => Promise<unknown>) {
  const [progress, setProgress] = useState({ done: 0, total: 0 });
  const running = useRef<AbortController>(undefined);
  useEffect(() => () => running.current?.abort(), []);
  const action = useAction((input: Input) => {
    running.current = new AbortController();
    return act(input, { signal: running.current.signal, report: (done, total = 0) => setProgress({ done, total }) });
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
