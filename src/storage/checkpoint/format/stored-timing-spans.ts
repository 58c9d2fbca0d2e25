/**
 * A run's timing is stored inside its commits. It therefore costs no extra write, and is encrypted, pruned and erased
 * with the state.
 */
import type { TimelineAttempt, TimelineSpan } from "../../../run/api/timeline-and-graph-api.ts";
import { lastTicketOf, recordsOf } from "../../../run/former-records.ts";
import {
  type FormerRecord,
  noteOf,
  type RunRecord,
  type RunState,
  type RunStatus,
  workingSinceMs,
} from "../../../run/run-record.ts";
import { decodeValue } from "../codec/state-codec.ts";
import type { TaskWrites } from "../commit-types.ts";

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
  /** Accompanies `attempt` and a tail, once the run has woken. */
  readonly segment?: StoredSegment;
  readonly spans: readonly StoredSpan[];
  /** Present if `spans` has model calls, unless a release before 0.6 stored them. */
  readonly usage?: AttemptUsage;
}

/** The start of a stretch of a run's work. The record describes only the latest one. */
export interface StoredSegment {
  readonly number: number;
  readonly startMs: number;
  /** Its first attempt. Unknown for a former record. */
  readonly attempt?: number;
  /** The run's latest answer up to this segment. */
  readonly answer?: FormerRecord["answer"] | undefined;
  /** Set if the run had ended before this segment, instead of pausing. */
  readonly retried?: FormerRecord["retried"] | undefined;
}

/** The model calls of one attempt so far. Each copy includes all earlier ones, so the one with the most calls counts. */
export interface AttemptUsage {
  readonly attempt: number;
  readonly calls: number;
  readonly inputTokens: number;
  readonly outputTokens: number;
  readonly cost: number;
  /** The same by model, from `encodeModelUsage`. Absent before release 0.9. */
  readonly models?: string;
}

/** A pending write that accompanies the results of model calls, whose spans a crash or hand-off would lose. */
export interface UsageWrite extends AttemptUsage {
  readonly runId: string;
}

export const usageTaskPrefix = "__usage_";

/** The timing of a segment's last superstep if it left no checkpoint. It is stored as a pending write. */
export interface TimelineTail extends StoredTimeline {
  readonly atMs: number;
  /** How the segment ended. Absent before release 0.9. */
  readonly status?: RunStatus;
  /** The message of the error that ended it. */
  readonly failure?: string;
}

export interface NumberedTail extends TimelineTail {
  /** The number of its segment. */
  readonly number: number;
}

const tailPattern = /^__timeline_(\d+)(?:_(\d+))?__$/;

/** Returns the segment since the run's latest wake-up, or else since its admission. */
export function currentSegmentOf(run: RunRecord): StoredSegment {
  const { woken } = run.state;
  const { answer, reopened, formerRecords } = noteOf(run.state);
  const attempt = woken?.attempt ?? 1;
  const former = formerRecords?.at(-1);
  const number = segmentNumberOf(run, woken);
  const retried = reopened?.attempt === attempt ? reopened.ended : number === former?.ticket && former.retried;
  return { number, startMs: workingSinceMs(run), attempt, ...(answer && { answer }), ...(retried && { retried }) };
}

/** A run's first segment has its ticket as the number, and each further attempt before a wake-up adds one. */
export function segmentNumberOf(run: RunRecord, woken: RunState["woken"]): number {
  const formerMs = noteOf(run.state).formerRecords?.at(-1)?.atMs;
  // The migration stores the admission of the last former record as a wake-up.
  return lastTicketOf(run) + (woken && woken.atMs !== formerMs ? woken.attempt - 1 : 0);
}

/** Names the run and its current segment, because several of either can stop at one checkpoint. */
export function timelineTailTaskId(run: RunRecord): string {
  const ticket = lastTicketOf(run);
  const offset = segmentNumberOf(run, run.state.woken) - ticket;
  return offset === 0 ? `__timeline_${ticket}__` : `__timeline_${ticket}_${offset}__`;
}

/** Returns undefined for the ID of any other write. */
export function timelineTailTicket(taskId: string): number | undefined {
  const [, ticket] = tailPattern.exec(taskId) ?? [];
  return ticket === undefined ? undefined : Number(ticket);
}

/** Returns the run's tails among a checkpoint's pending writes, in order. */
export function readTails(run: RunRecord, writes: readonly TaskWrites[]): NumberedTail[] {
  const tickets = new Set(recordsOf(run).map(({ ticket }) => ticket));
  const tails = writes.flatMap(({ taskId, data }) => {
    const [, ticket, offset = 0] = tailPattern.exec(taskId) ?? [];
    if (!tickets.has(Number(ticket))) return [];
    return { ...(decodeValue(data) as TimelineTail), number: Number(ticket) + Number(offset) };
  });
  return tails.sort((a, b) => a.number - b.number);
}
