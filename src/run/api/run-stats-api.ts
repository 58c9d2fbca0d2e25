/** Statistics of runs. The comment of each number names the `searchRuns` filter that lists its runs. */

import type { ErrorCode } from "../../errors.ts";
import type { ModelUsage } from "../model-usage.ts";
import type { RunStatus } from "../run-record.ts";
import type { RunLine } from "./run-response-types.ts";

export interface RunStatsRequest {
  /** Reports only this workflow or graph, and adds its `failures` and `lines`. */
  readonly graph?: string | undefined;
  /** Ignored for a tenant's credentials, which always count their own tenant. */
  readonly tenant?: string | undefined;
  /** The start of the period, inclusive, in epoch milliseconds. Default: a day before `untilMs`. */
  readonly sinceMs?: number | undefined;
  /** The end of the period, exclusive, in epoch milliseconds. Default: now. */
  readonly untilMs?: number | undefined;
  /** Into how many equal intervals `ends` divides the period, from 1 to 200. Default: 24. */
  readonly intervals?: number | undefined;
  /** Leaves out the runs whose residency rule excludes this region. The server sets it from the caller's headers. */
  readonly readerRegion?: string | undefined;
}

export interface RunStats {
  readonly sinceMs: number;
  readonly untilMs: number;
  /** The workflows and graphs with a run that is unfinished or has ended in the period, by name. */
  readonly workflows: readonly WorkflowStats[];
  /** With `graph`, the 100 largest groups of its runs that failed or were dead-lettered in the period, the largest first. */
  readonly failures: readonly FailureGroup[];
  /** With `graph`, up to 50 of its limits and keys that have holders or waiting runs, the longest line first. */
  readonly lines: readonly LineStats[];
  /** Set if the request stopped after reading this many records one by one. Numbers may then be too low. */
  readonly scanLimit?: number | undefined;
}

export interface WorkflowStats {
  readonly graph: string;
  /**
   * `queued` (the backlog), `running` and `interrupted` count the runs that have that status now: `{ graph, statuses }`. The others
   * count the runs that ended in the period, which also takes `endedSinceMs` and `endedUntilMs`.
   */
  readonly counts: Readonly<Record<RunStatus, number>>;
  /** The period's intervals in order, including the empty ones. */
  readonly ends: readonly EndsInterval[];
  /** The time from submission to end, including waits, of the runs that ended in the period and were not cancelled. */
  readonly medianMs?: number | undefined;
  readonly p95Ms?: number | undefined;
  /** The model calls of the runs that ended in the period, by model, the most expensive first. Absent if there are none. */
  readonly usage?: readonly ModelUsage[] | undefined;
  /**
   * The run that has been queued longest, and since when. A run does not count while it waits for its start time or for a paused run
   * on its thread, and its time starts when its last such wait or pause ended.
   */
  readonly oldestQueued?: { readonly runId: string; readonly sinceMs: number } | undefined;
}

/** The runs that ended in an interval: `{ graph, statuses, endedSinceMs: sinceMs, endedUntilMs: untilMs }`. */
export interface EndsInterval {
  readonly sinceMs: number;
  readonly untilMs: number;
  readonly succeeded: number;
  readonly failed: number;
  readonly dead: number;
  readonly cancelled: number;
}

/** Runs whose errors differ at most in numbers, IDs and addresses: `{ graph, errorGroup, endedSinceMs, endedUntilMs }`. */
export interface FailureGroup {
  readonly errorGroup: string;
  readonly count: number;
  readonly firstAtMs: number;
  readonly lastAtMs: number;
  /** The run that failed last. The remaining fields describe its error. */
  readonly runId: string;
  readonly code: ErrorCode;
  /** The message of what the application's code threw, or else of the run's error. */
  readonly message: string;
  readonly node?: string | undefined;
  readonly task?: string | undefined;
}

/** A key or concurrency limit. A shared limit also counts the runs of other workflows. */
export interface LineStats extends Pick<RunLine, "kind" | "name" | "value" | "limit"> {
  readonly line: string;
  /** The number of runs that hold a permit: `{ holdsLine: line }`. */
  readonly holding: number;
  /** The IDs of up to five of them, oldest first. */
  readonly holders: readonly string[];
  /** The number of runs that wait for a permit: `{ waitsInLine: line }`. */
  readonly waiting: number;
}
