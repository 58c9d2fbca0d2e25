import type { TaskAttemptView, TaskStatus } from "../../../../run/api/run-tasks-api.ts";
import type { ReportedTask } from "../../../../storage/checkpoint/format/stored-task-reports.ts";

const maxAttempts = 20;

/**
 * Returns the last stored attempts of a task's executions, oldest first.
 *
 * @param statusOf Tells an execution that is still running from one whose worker has gone.
 */
export function listTaskAttempts(
  executions: readonly ReportedTask[],
  statusOf: (execution: ReportedTask) => TaskStatus,
): TaskAttemptView[] {
  const attempts: TaskAttemptView[] = [];
  const counts = countAttempts(executions);
  for (const [position, execution] of executions.entries()) {
    const { report, error } = execution;
    const status = statusOf(execution);
    const { startMs, durationMs, tries = [{ startMs, durationMs, ...(error && { error }) }] } = report;
    for (const [index, attempt] of tries.entries()) {
      const number = counts[position]! - tries.length + index + 1;
      const isEarlier = report.earlierAttempts !== undefined && index < tries.length - report.attempts;
      if (isEarlier && (number <= (attempts.at(-1)?.number ?? 0) || attempt.startMs === attempts.at(-1)?.startMs))
        continue;
      // An execution that follows a pause continues the same attempt.
      if (attempts.at(-1)?.number === number) attempts.pop();
      attempts.push({ number, ...attempt, status: attempt.error === undefined ? status : "failed" });
    }
  }
  return attempts.slice(-maxAttempts);
}

/** Returns how many attempts had started by the end of each execution. A stored count covers the executions whose reports are gone. */
export function countAttempts(executions: readonly ReportedTask[]): number[] {
  let [count, countAtLastFailure] = [0, 0];
  return executions.map(({ status, report: { attempts, earlierAttempts = 0, retryAtMs } }) => {
    const total = Math.max(count, countAtLastFailure + earlierAttempts) + attempts;
    // The execution that follows a pause inside the task continues the same attempt.
    count = status === "interrupted" && retryAtMs === undefined ? total - 1 : total;
    if (status === "failed") countAtLastFailure = count;
    return total;
  });
}
