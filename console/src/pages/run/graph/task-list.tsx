/** The `ctx.task` calls that a graph's nodes have made in a run. */
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { type ReactNode, useState } from "react";
import { labelTask } from "../../../../../src/run/api/run-labels.ts";
import { client } from "../../../api/client.ts";
import { isUnfinished, type ListTasksResponse, type Run, type RunTask, revisionOf } from "../../../api/messages.ts";
import { liveRefreshMs, pageSize } from "../../../api/queries.ts";
import { JsonView } from "../../../components/json-view.tsx";
import { StatusBadge } from "../../../components/labels.tsx";
import { Card, Table } from "../../../components/page.tsx";
import { formatCount, formatDuration, formatPreview, shortId } from "../../../format.ts";
import { setParams, useRoute } from "../../../router.ts";
import { LogLines, useTaskLines } from "../run-log.tsx";
import { TaskAttempts } from "../task-attempts.tsx";

/** A longer result or error is folded. */
const maxInlineChars = 60;

/** Follows the page of tasks that the URL selects. Each request reads the run's commits, so a slow one is repeated less often. */
export function useTasks(run: Run) {
  const { tasks: after } = useRoute().params;
  return useQuery({
    queryKey: ["tasks", run.runId, revisionOf(run), after],
    queryFn: async ({ signal }) => {
      const startMs = performance.now();
      const page = await client.listTasks({ runId: run.runId, after, limit: pageSize }, { signal });
      return { page, tookMs: performance.now() - startMs };
    },
    select: ({ page }) => page,
    placeholderData: keepPreviousData,
    refetchInterval: ({ state }) => isUnfinished(run) && Math.max(liveRefreshMs, 5 * (state.data?.tookMs ?? 0)),
  });
}

export function TaskList({ page: { tasks, running, next } }: { page: ListTasksResponse }): ReactNode {
  const { tasks: after } = useRoute().params;
  return (
    <>
      {running.length > 0 && (
        <Card title="Running tasks" note="on later pages">
          <TaskTable tasks={running} />
        </Card>
      )}
      {(tasks.length > 0 || after) && (
        <Card title="Tasks">
          <TaskTable tasks={tasks} />
          {(after || next) && (
            <div className="row end padded">
              <button type="button" disabled={!after} onClick={() => setParams({ tasks: "" })}>
                First tasks
              </button>
              <button type="button" disabled={!next} onClick={() => setParams({ tasks: next })}>
                Later tasks
              </button>
            </div>
          )}
        </Card>
      )}
    </>
  );
}

function TaskTable({ tasks }: { tasks: readonly RunTask[] }): ReactNode {
  return (
    <Table columns={["Status", "Task", "ID", "Attempts", "Duration", "Result or error"]}>
      {tasks.map((task, index) => (
        // biome-ignore lint/suspicious/noArrayIndexKey: equal calls without an ID differ only in their position.
        <tr key={`${index} ${task.name} ${task.id}`} className="wrapping-row">
          <td>
            <StatusBadge status={task.status} label={labelTask(task, Date.now())} />
          </td>
          <td>{task.name}</td>
          <td className="mono" title={task.id}>
            {task.id && shortId(task.id)}
          </td>
          <td data-label="Attempts">{task.attempts}</td>
          <td className="muted">{formatDuration(task.durationMs)}</td>
          <td className="outcome">
            {(task.error ?? task.resultJson) && <Outcome task={task} />}
            <TaskDetails task={task} />
          </td>
        </tr>
      ))}
    </Table>
  );
}

function TaskDetails({ task }: { task: RunTask }): ReactNode {
  const lines = useTaskLines(task);
  const hasAttempts = task.history.length > 0;
  if (!hasAttempts && lines.length === 0) return null;
  const contents = [hasAttempts && "Attempts", lines.length > 0 && formatCount(lines.length, "log line")];
  return (
    <details>
      <summary className="muted">{contents.filter(Boolean).join(" and ")}</summary>
      {hasAttempts ? <TaskAttempts task={task} /> : <LogLines lines={lines} />}
    </details>
  );
}

function Outcome({ task: { error, resultJson = "" } }: { task: RunTask }): ReactNode {
  const [isOpen, setOpen] = useState(false);
  if (error) return <span className="error-text">{error}</span>;
  if (resultJson.length <= maxInlineChars) return <span className="mono">{resultJson}</span>;
  return (
    <details onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary className="mono one-line">{formatPreview(resultJson)}</summary>
      {isOpen && <JsonView value={JSON.parse(resultJson)} />}
    </details>
  );
}
