/** The lines that a run has written with `ctx.log`. */
import { type ReactNode, use, useState } from "react";
import { formatMoment } from "../../../../src/run/api/run-labels.ts";
import { logLevels } from "../../../../src/run/api/run-log-api.ts";
import type { LogLine, RunTask } from "../../api/messages.ts";
import { ErrorNotice } from "../../components/notice.tsx";
import { Card } from "../../components/page.tsx";
import { Empty } from "../../components/query-view.tsx";
import { formatCount } from "../../format.ts";
import { LogLinesContext, type useRunLog } from "./use-run-log.ts";

const tones: Readonly<Record<string, string>> = { info: "neutral", warn: "warn", error: "bad" };

/** The whole log with its filters. A run that has logged nothing gets no card. */
export function RunLog({ query: { data, error } }: { query: ReturnType<typeof useRunLog> }): ReactNode {
  const [minLevel, setMinLevel] = useState(0);
  const [search, setSearch] = useState("");
  if (!data?.lines.length) return !data && <ErrorNotice error={error} />;
  const { lines, dropped } = data;
  const levels: readonly string[] = logLevels.slice(minLevel);
  const text = search.trim().toLowerCase();
  const shown = lines.filter(
    ({ level, task, message, fieldsJson = "" }) =>
      levels.includes(level) && `${task} ${message} ${fieldsJson}`.toLowerCase().includes(text),
  );
  const count = `${shown.length < lines.length ? `${shown.length} of ` : ""}${formatCount(lines.length, "line")}`;
  const filters = (
    <>
      <select name="level" aria-label="Log level" onChange={({ target }) => setMinLevel(target.selectedIndex)}>
        <option value="info">All levels</option>
        <option value="warn">Warnings and errors</option>
        <option value="error">Errors</option>
      </select>
      <input
        type="search"
        name="logText"
        aria-label="Filter the log"
        placeholder="Text or task"
        onChange={({ target }) => setSearch(target.value)}
      />
    </>
  );
  return (
    <Card title="Log" note={dropped > 0 ? `${count}, ${dropped.toLocaleString()} dropped` : count} actions={filters}>
      {shown.length > 0 ? (
        // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it.
        <div className="run-log padded" tabIndex={0}>
          <LogLines lines={shown} showsTask />
        </div>
      ) : (
        <Empty title="No lines match" />
      )}
    </Card>
  );
}

export function useTaskLines(task: RunTask | undefined): LogLine[] {
  return use(LogLinesContext).filter(({ logKey }) => logKey === task?.logKey);
}

export function LogLines({ lines, showsTask }: { lines: readonly LogLine[]; showsTask?: boolean }): ReactNode {
  const nowMs = Date.now();
  return (
    lines.length > 0 && (
      <ol className="log-lines mono">
        {lines.map(({ number, atMs, level, task, attempt, message, fieldsJson }) => (
          <li key={number} className={tones[level]}>
            <span className="muted">{formatMoment(atMs, nowMs)}</span>
            <span className="level">{level}</span>
            {showsTask && (
              <span className="muted one-line source">{attempt > 1 ? `${task}, attempt ${attempt}` : task}</span>
            )}
            <span className="verbatim">
              {message} <span className="muted">{fieldsJson}</span>
            </span>
          </li>
        ))}
      </ol>
    )
  );
}
