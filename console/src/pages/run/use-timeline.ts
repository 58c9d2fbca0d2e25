import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { useQuery } from "@tanstack/react-query";
import { useEffect } from "react";
import { client } from "../../api/client.ts";
import {
  type GetTimelineResponse,
  isUnfinished,
  type Run,
  RunStatus,
  type RunTask,
  revisionOf,
  type TimelineStep,
  toMs,
} from "../../api/messages.ts";
import { liveRefreshMs, refreshMs } from "../../api/queries.ts";

/** One segment of a run's timeline. */
export interface RunPart {
  readonly number: number;
  /** The run as it stood at the end of the segment, with the segment's start as its time. */
  readonly run: Run;
  readonly steps: readonly TimelineStep[];
  readonly endedAtMs?: number | undefined;
  readonly failure?: string | undefined;
  readonly tasks?: readonly RunTask[];
}

export interface HistoryProps {
  readonly run: Run;
  readonly nowMs: number;
  /** Absent while it loads. */
  readonly timeline: GetTimelineResponse | undefined;
  readonly parts: readonly RunPart[];
}

/** Follows a run's timeline. Each request fetches only new steps. */
export function useTimeline(run: Run, enabled: boolean) {
  const { runId } = run;
  const query = useQuery<GetTimelineResponse>({
    queryKey: ["timeline", runId],
    queryFn: ({ client: cache, queryKey, signal }) => readNextPage(runId, cache.getQueryData(queryKey), signal),
    enabled,
    structuralSharing: false,
    refetchInterval: ({ state: { data } }) => {
      if (data?.progress !== "ended") return liveRefreshMs;
      // A run that has succeeded never changes. Any other can be continued or retried.
      return data.segments.at(-1)?.status !== RunStatus.SUCCEEDED && refreshMs;
    },
  });
  const { refetch } = query;
  const revision = revisionOf(run);
  // biome-ignore lint/correctness/useExhaustiveDependencies: a new revision means that there are new steps.
  useEffect(() => void (enabled && refetch({ cancelRefetch: false })), [revision]);
  return query;
}

/** Splits a timeline into its segments. Without one, the run is a single part. */
export function toParts(run: Run, timeline: GetTimelineResponse | undefined): RunPart[] {
  const { segments = [], steps = [] } = timeline ?? {};
  if (segments.length === 0) return [{ number: 0, run, steps }];
  const stepsOf = Map.groupBy(steps, ({ segment }) => segment);
  return segments.map(({ number, status, startMs, endedAtMs, failure, workerId = "", history, answer }, index) => {
    const waiting = index === segments.length - 1 ? run.waiting : undefined;
    const state = { status, createdAt: timestampFromMs(startMs), workerId, history, answer, waiting };
    return { number, run: { ...run, ...state }, steps: stepsOf.get(number) ?? [], endedAtMs, failure };
  });
}

export function timesOf({ run, steps, endedAtMs }: RunPart, nowMs: number): { startMs: number; endMs: number } {
  const startMs = toMs(run.createdAt);
  const endMs = isUnfinished(run) ? nowMs : (endedAtMs ?? steps.at(-1)?.atMs ?? startMs);
  return { startMs, endMs: Math.max(startMs, endMs) };
}

/** Reads a whole timeline once. */
export async function readParts(run: Run, signal: AbortSignal) {
  let timeline = await readNextPage(run.runId, undefined, signal);
  while (timeline.progress === "more") timeline = await readNextPage(run.runId, timeline, signal);
  return { parts: toParts(run, timeline), isPartial: timeline.isPartial };
}

async function readNextPage(
  runId: string,
  known: GetTimelineResponse | undefined,
  signal: AbortSignal,
): Promise<GetTimelineResponse> {
  const page = await client.getTimeline(
    { runId, after: known?.cursor, afterSegment: known?.segmentCursor },
    { signal },
  );
  if (!known) return page;
  if (page.segments.length === 0) return known;
  const earlier = known.segments.filter(({ number }) => number < page.segments[0]!.number);
  const lists = { segments: [...earlier, ...page.segments], steps: [...known.steps, ...page.steps] };
  return { ...page, ...lists, isPartial: known.isPartial };
}
