/** The part of the runs API that lists a run's `ctx.task` calls and waits. */

import type { Json } from "../request/json-types.ts";
import type { RunAnswer } from "../run-record.ts";
import type { RetryFrom } from "./retry-api.ts";

export const maxTasksPerPage = 200;

/** Selects a page of a run's tasks. */
export interface ListTasksRequest {
  readonly runId: string;
  /** The `next` cursor from the previous page. */
  readonly after?: string | undefined;
  /** From 1 to 200. Default: 50. */
  readonly limit?: number | undefined;
  /** Also lists sleeps, signal waits and questions. They count towards `limit`. */
  readonly waits?: boolean | undefined;
  /** Starts with the last page, so that `next` leads to earlier ones. Pass it with every page. */
  readonly latest?: boolean | undefined;
  /** Lists only the tasks with this status, or with this text in their name or ID, and no waits. Pass it with every page. */
  readonly search?: string | undefined;
  /** Leaves out the succeeded tasks in which a turn has stored its model calls, tool calls and callbacks. Pass it with every page. */
  readonly omitInternal?: boolean | undefined;
  /** Rejects the call if the run's residency rule excludes this region. The server sets it from the caller's headers. */
  readonly readerRegion?: string | undefined;
}

/** An `interrupted` task waits for an answer, a timer or a signal. A `stopped` one was cancelled, left behind, or lost its worker. */
export type TaskStatus = "running" | "succeeded" | "failed" | "interrupted" | "stopped";

/** The timing and status of one `ctx.task` call. It contains no state. */
export interface TimelineTask {
  readonly name: string;
  readonly status: TaskStatus;
  /** How often its function has started, as far as workers have recorded it. It is 0 for a result from a cache. */
  readonly attempts: number;
  /** The start of its latest execution, in epoch milliseconds by the worker's clock. */
  readonly startMs: number;
  /** The duration of that execution with its retries. For a running task, it is the time so far. */
  readonly durationMs: number;
  /** The namespace of the subgraph call that it ran in. Absent in the root graph. */
  readonly ns?: string | undefined;
  /** Set if a retry from a task has discarded it. If the code has made the call again, that is listed as another task. */
  readonly discarded?: boolean | undefined;
}

/** One `ctx.task` call, with its result or error. */
export interface RunTaskView extends TimelineTask {
  /** The `id` that the call was given, if any. */
  readonly id?: string | undefined;
  /** The `logKey` of its lines in the run's log. */
  readonly logKey?: string | undefined;
  /** Absent unless the task has succeeded with a value. One with over 16,384 characters of JSON is replaced by the start of that text. */
  readonly result?: Json | undefined;
  /** Why the task failed. For one that is running or waits for a retry, why its last attempt did. */
  readonly error?: string | undefined;
  /** Selects the task for a retry of its workflow. Absent if it is discarded, or in a subgraph or a cleanup handler. */
  readonly from?: RetryFrom | undefined;
  /** Its last stored attempts, at most 20, if it has had several. */
  readonly history?: readonly TaskAttemptView[] | undefined;
  /** While the task waits for a stored retry, when that is due, in epoch milliseconds. With `pause`, it is `interrupted` meanwhile. */
  readonly retryAtMs?: number | undefined;
  /** The workflow's round, from the second on. */
  readonly round?: number | undefined;
}

/** One start of a task's function. */
export interface TaskAttemptView extends Pick<TimelineTask, "status" | "startMs" | "durationMs"> {
  /** The first is 1. */
  readonly number: number;
  readonly error?: string | undefined;
}

/** A sleep, signal wait or question at which the run has paused. */
export interface RunWaitView {
  readonly kind: "sleep" | "signal" | "question" | "start" | "retry" | "child";
  /**
   * A wait is `stopped` if the run was cancelled or replaced, or stopped waiting for it. It is `invalid` if its signal failed
   * the schema, after which the run waited for another.
   */
  readonly status: "waiting" | "ended" | "timed-out" | "stopped" | "invalid";
  /** The ID of its interrupt. */
  readonly interruptId: string;
  /** Who ended the wait with an answer, and when. */
  readonly answer?: RunAnswer | undefined;
  /** The name of the awaited signal. */
  readonly signal?: string | undefined;
  /** The question's first 120 characters. Absent if it timed out, and in answers that were stored before release 0.6. */
  readonly question?: string | undefined;
  /** Its time limit, in epoch milliseconds. */
  readonly untilMs?: number | undefined;
  /** The start of the pause that the wait has ended, or of the current pause. */
  readonly startMs: number;
  readonly durationMs: number;
  /** Set if a retry from a task has discarded it. */
  readonly discarded?: boolean | undefined;
  /** The answer or the signal's payload, shortened like a task's result. */
  readonly result?: Json | undefined;
  /** The workflow's round, from the second on. */
  readonly round?: number | undefined;
}

/** A page of a run's tasks. */
export interface TasksPage {
  /** On the first page, the input of a workflow, or of any run that ended before it started. It is shortened like a result. */
  readonly input?: Json | undefined;
  /** In the order of their start, within each superstep. A page can be short, or even empty, and still have `next`. */
  readonly tasks: readonly RunTaskView[];
  /** The running tasks of later pages, at most `limit`. Empty with `latest` or `search`. */
  readonly running: readonly RunTaskView[];
  /** The page's waits in the order of their start, if they were requested. */
  readonly waits?: readonly RunWaitView[] | undefined;
  /** The namespaces of the calls of agents and graphs on this page that a retry from a task has discarded. */
  readonly discardedSubgraphs?: readonly string[] | undefined;
  readonly next?: string | undefined;
}
