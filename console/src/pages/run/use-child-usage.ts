/** Adds up the model calls of a run's descendants from their timelines, so that the total equals the sum of their pages. */

import { type QueryClient, useQuery } from "@tanstack/react-query";
import { client } from "../../api/client.ts";
import { type ChildRun, isUnfinished, type Run, RunStatus, revisionOf, type TimelineSpan } from "../../api/messages.ts";
import { refreshMs } from "../../api/queries.ts";
import { readParts, timesOf } from "./use-timeline.ts";

export interface ChildUsage {
  readonly modelCalls: TimelineSpan[];
  /** The direct children that were read. */
  readonly children: TimedChild[];
  /** Whether some descendants were not read: there are too many, or they have expired or are in other regions. */
  isPartial: boolean;
  isLive: boolean;
}

export interface TimedChild {
  readonly run: Run;
  /** When each of its segments began and ended. */
  readonly parts: readonly { readonly startMs: number; readonly endMs: number }[];
}

/** Each descendant takes a request. */
const maxDescendants = 400;
const pageSize = 100;
const concurrentReads = 4;

export function useChildUsage(run: Run): ChildUsage {
  const { runId } = run;
  const { data } = useQuery({
    queryKey: ["child-usage", runId, revisionOf(run)],
    queryFn: ({ client: cache, signal }) => readChildUsage(cache, runId, signal),
    structuralSharing: false,
    placeholderData: (earlier, query) => (query?.queryKey[1] === runId ? earlier : undefined),
    // Children can outlive their parent.
    refetchInterval: ({ state }) => (state.data?.isLive || isUnfinished(run)) && refreshMs,
  });
  return data ?? { modelCalls: [], children: [], isPartial: true, isLive: true };
}

export async function readChildUsage(
  cache: QueryClient,
  rootId: string,
  signal: AbortSignal,
  limit = maxDescendants,
): Promise<ChildUsage> {
  const usage: ChildUsage = { modelCalls: [], children: [], isPartial: false, isLive: false };
  const children = await listDescendants(rootId, usage, signal, limit);
  const addChild = async ({ run, status }: ChildRun) => {
    if (!run) usage.isPartial ||= status !== "pending";
    else {
      const read = await readModelCalls(cache, run).catch(() => undefined);
      usage.isPartial ||= read?.isPartial ?? true;
      usage.modelCalls.push(...(read?.modelCalls ?? []));
      if (read && run.parentRunId === rootId) usage.children.push({ run, parts: read.parts });
    }
  };
  for (let start = 0; start < children.length; start += concurrentReads) {
    signal.throwIfAborted();
    await Promise.all(children.slice(start, start + concurrentReads).map(addChild));
  }
  return usage;
}

async function listDescendants(
  rootId: string,
  usage: ChildUsage,
  signal: AbortSignal,
  limit: number,
): Promise<ChildRun[]> {
  const found: ChildRun[] = [];
  const pages = [{ runId: rootId, after: "" }];
  for (const page of pages) {
    if (found.length >= limit) {
      usage.isPartial = true;
      break;
    }
    const { children, counts, next } = await client.listChildren(
      { ...page, limit: Math.min(pageSize, limit) },
      { signal },
    );
    found.push(...children);
    usage.isLive ||= counts?.unfinished !== 0;
    if (next) pages.push({ ...page, after: next });
    for (const { runId, childCount } of children) if (childCount > 0) pages.push({ runId, after: "" });
  }
  return found;
}

/** A run that is not executing has a fixed timeline, which is read once. */
function readModelCalls(cache: QueryClient, run: Run) {
  return cache.fetchQuery({
    queryKey: ["model-calls", run.runId, revisionOf(run)],
    queryFn: async ({ signal }) => {
      const { parts, isPartial } = await readParts(run, signal);
      const steps = parts.flatMap((part) => part.steps);
      const modelCalls = steps.flatMap(({ spans }) => spans.filter(({ kind }) => kind === "model"));
      return { modelCalls, isPartial, parts: parts.map((part) => timesOf(part, Date.now())) };
    },
    staleTime: run.status === RunStatus.RUNNING ? 0 : Number.POSITIVE_INFINITY,
  });
}
