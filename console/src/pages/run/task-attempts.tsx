import type { ReactNode } from "react";
import { formatMoment, labelTask } from "../../../../src/run/api/run-labels.ts";
import type { RunTask } from "../../api/messages.ts";
import { formatDuration } from "../../format.ts";

/** The stored attempts of a task, each with its error. */
export function TaskAttempts({ task: { history } }: { task: RunTask }): ReactNode {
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
          </li>
        );
      })}
    </ol>
  );
}
