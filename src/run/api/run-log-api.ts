/** The part of the runs API that reads the lines of `ctx.log`. */

import type { Json } from "../request/json-types.ts";

/** A run keeps this many lines, and each further one replaces the oldest. */
export const maxLogLines = 1_000;
/** Applies separately to a line's message and to the JSON of its fields. */
export const maxLogChars = 2_000;

export const logLevels = ["info", "warn", "error"] as const;

/** Selects lines of a run's log. */
export interface GetLogRequest {
  readonly runId: string;
  /** The `cursor` of an earlier response. Default: 0, the start. */
  readonly after?: number | undefined;
  /** If there is no new line, waits up to 20 seconds for one or for the end of the run. */
  readonly follow?: boolean | undefined;
  /** Rejects the call if the run's residency rule excludes this region. The server sets it from the caller's headers. */
  readonly readerRegion?: string | undefined;
}

/** One call of `ctx.log`. */
export interface LogLine {
  /** Counts the run's lines from 1, across its pauses and retries. */
  readonly number: number;
  /** In epoch milliseconds, by the worker's clock. */
  readonly atMs: number;
  readonly level: (typeof logLevels)[number];
  /** Cut off after 2,000 characters. */
  readonly message: string;
  /** Fields with over 2,000 characters of JSON are replaced by the start of that text. */
  readonly fields?: Json | undefined;
  /** The name of the task, node or workflow. */
  readonly task: string;
  /** Tells calls of the same name apart. For a `ctx.task`, it is the `logKey` that `listTasks` returns. */
  readonly logKey: string;
  /** The value of `ctx.retryAttempt`. */
  readonly attempt: number;
}

/** The stored lines of a run. */
export interface RunLog {
  /** Oldest first. */
  readonly lines: readonly LogLine[];
  /** How many lines after the request's cursor are no longer stored. */
  readonly dropped: number;
  /** Pass it as `after` to get later lines. */
  readonly cursor: number;
  /** True if only a retry can add lines. A waiting run has not ended. */
  readonly hasEnded: boolean;
}
