import type { ReactNode } from "react";
import { formatMoment, labelTask } from "../../../../src/run/api/run-labels.ts";
import type { RunTask } from "../../api/messages.ts";
import { formatDuration } from "../../format.ts";
import { LogLines, useTaskLines } from "./run-log.tsx";

/** The stored attempts of a task, each with its error and its lines of the log. */
export function TaskAttempts({ task }: { task: RunTask }): ReactNode {
  const { history } = task;
  // A line's own number is that of the retry policy, which does not count an attempt that a crash has cut off.
  const linesByAttempt = Map.groupBy(useTaskLines(task), ({ atMs }) =>
    history.findLast(({ startMs }) => startMs <= atMs),
  );
  const nowMs = Date.now();
  return (
    <ol className="attempts">
      {history.map((attempt, index) => {
        const { number, status, startMs, durationMs, error } = attempt;
        const isCutOff = status === "stopped" && index < history.length - 1;
        return (
          <li key={`${number} ${startMs}`}>
            <strong>Attempt {number}</strong>
            <span className="muted">
              {formatMoment(startMs, nowMs)}, {formatDuration(durationMs)}
            </span>
            <span className={error ? "error-text" : ""}>
              {error ?? (isCutOff ? "Cut off" : labelTask(attempt, nowMs))}
            </span>
            <LogLines lines={linesByAttempt.get(attempt) ?? []} />
          </li>
        );
      })}
    </ol>
  );
}
