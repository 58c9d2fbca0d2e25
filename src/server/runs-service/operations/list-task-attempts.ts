import type { TaskAttemptView, TaskStatus } from "../../../run/api/run-tasks-api.ts";
import type { ReportedTask } from "../../../storage/checkpoint/stored-task-reports.ts";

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
  let count = 0;
  for (const execution of executions) {
    const { report, error } = execution;
    const status = statusOf(execution);
    const { startMs, durationMs, tries = [{ startMs, durationMs, ...(error && { error }) }] } = report;
    count += report.attempts;
    for (const [index, attempt] of tries.entries()) {
      const number = count - tries.length + index + 1;
      // An execution that follows a pause continues the same attempt.
      if (attempts.at(-1)?.number === number) attempts.pop();
      attempts.push({ number, ...attempt, status: attempt.error === undefined ? status : "failed" });
    }
    if (attempts.at(-1)!.status === "interrupted") count--;
  }
  return attempts.slice(-maxAttempts);
}
