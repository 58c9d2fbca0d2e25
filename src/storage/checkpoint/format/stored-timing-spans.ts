/**
 * A run's timing is stored inside its commits. It therefore costs no extra write, and is encrypted, pruned and erased
 * with the state.
 */
import type { TimelineAttempt, TimelineSpan } from "../../../run/api/timeline-and-graph-api.ts";

/** `agoMs` is how long before the commit the span started. Trailing fields default to "ok" and 0. */
export type StoredSpan = readonly [
  kind: TimelineSpan["kind"],
  name: string,
  agoMs: number,
  durationMs: number,
  outcome?: TimelineSpan["outcome"],
  inputTokens?: number,
  outputTokens?: number,
  details?: StoredSpanDetails,
];

/** `ns` defaults to the commit's. It can differ, because the next commit of any subgraph stores all spans that have ended. */
export type StoredSpanDetails = Pick<TimelineSpan, "ns" | "graph" | "node" | "cost" | "callId" | "toolCallId">;

export interface StoredTimeline {
  readonly attempt?: TimelineAttempt;
  readonly spans: readonly StoredSpan[];
  /** Present if `spans` has model calls, unless a release before 0.6 stored them. */
  readonly usage?: AttemptUsage;
}

/** The model calls of one attempt so far. Each copy includes all earlier ones, so the one with the most calls counts. */
export interface AttemptUsage {
  readonly attempt: number;
  readonly calls: number;
  readonly inputTokens: number;
  readonly outputTokens: number;
  readonly cost: number;
}

/** A pending write that accompanies the results of model calls, whose spans a crash or hand-off would lose. */
export interface UsageWrite extends AttemptUsage {
  readonly runId: string;
}

export const usageTaskPrefix = "__usage_";

/** The timing of a run's last superstep if it left no checkpoint. It is stored as a pending write. */
export interface TimelineTail extends StoredTimeline {
  readonly atMs: number;
}

/** Includes the run's ticket, because several runs can stop at one checkpoint. */
export function timelineTailTaskId(ticket: number): string {
  return `__timeline_${ticket}__`;
}

/** Returns undefined for the ID of any other write. */
export function timelineTailTicket(taskId: string): number | undefined {
  const [, ticket] = /^__timeline_(\d+)__$/.exec(taskId) ?? [];
  return ticket === undefined ? undefined : Number(ticket);
}
