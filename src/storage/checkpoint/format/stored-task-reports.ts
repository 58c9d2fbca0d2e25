/**
 * What workers store about each execution of a `ctx.task`, for people to read. A replay never uses it.
 *
 * A task that succeeds has its report in the pending write of its result. Any other report is a pending write of its own. Reports are
 * therefore encrypted, pruned and erased with the state.
 */

import type { RunTaskView, TaskAttemptView } from "../../../run/api/run-tasks-api.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { removeQuotedValues } from "../../../util/secrets/remove-quoted-values.ts";
import { hash } from "../../../util/string-hash.ts";
import { decodeValue } from "../codec/state-codec.ts";
import { isDone, type TaskWrites } from "../commit-types.ts";

export interface TaskReport extends Pick<RunTaskView, "id" | "startMs" | "durationMs" | "attempts" | "retryAtMs"> {
  /** The run's `ticket`. */
  readonly ticket: number;
  /** The run's attempt. */
  readonly attempt: number;
  /** Numbers the executions of one run attempt, in the order of their start. */
  readonly order: number;
  /** The execution's last attempts, if it has had several or has failed one. Absent before release 0.6. */
  readonly tries?: readonly ReportedAttempt[];
  /** The stored count of failed attempts that this execution continues. `tries` includes them, as their reports may have been replaced. */
  readonly earlierAttempts?: number;
}

export type ReportedAttempt = Pick<TaskAttemptView, "startMs" | "durationMs" | "error">;

/** An execution of a task, as of one write. */
export interface ReportedTask extends Pick<RunTaskView, "name" | "status" | "error"> {
  readonly taskId: string;
  readonly report: TaskReport;
  readonly result?: unknown;
}

const reportPrefix = "__task_";

/** Every report has its own key, so that none replaces a later one, and its presence proves that its request was stored (P32). */
export function taskReportId(epoch: number, number: number): string {
  return `${reportPrefix}${epoch}_${number}__`;
}

/** The key of the latest report of a task that is executed again after each delay. */
export function repeatedReportId(taskId: string): string {
  return `${reportPrefix}${hash(taskId)}_repeated__`;
}

/** Returns undefined for any other write, and for a result that has no report. */
export function readReportedTask(write: TaskWrites): ReportedTask | undefined {
  const { taskId, kind, data } = write;
  if (kind === "error" && taskId.startsWith(reportPrefix))
    return withoutQuotedValues(decodeValue(data) as ReportedTask);
  const call = isDone(write) && taskId.includes("/") ? decodeValue(data) : undefined;
  if (!isObject(call) || !call.report) return undefined;
  const { name, result, report } = call as unknown as ReportedTask;
  return withoutQuotedValues({ taskId, name, status: "succeeded", result, report });
}

/** Releases up to 0.8 stored error messages whole. */
function withoutQuotedValues(task: ReportedTask): ReportedTask {
  const filter = <Failed extends Pick<ReportedTask, "error">>(failed: Failed): Failed =>
    failed.error ? { ...failed, error: removeQuotedValues(failed.error) } : failed;
  const { tries } = task.report;
  return filter(tries ? { ...task, report: { ...task.report, tries: tries.map(filter) } } : task);
}
