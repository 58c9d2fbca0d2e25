/** Each open level of the tree loads one page, so its cost does not depend on the number of children. */
import { Code } from "@connectrpc/connect";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { ChevronDown, ChevronRight } from "lucide-react";
import { type ReactNode, useState } from "react";
import { childOutcomes } from "../../../../src/run/api/child-runs-api.ts";
import { client, hasCode } from "../../api/client.ts";
import { type ChildCounts, type ChildRun, isUnfinished, type Run, RunStatus } from "../../api/messages.ts";
import { refreshMs } from "../../api/queries.ts";
import { IdLink, RunBadge, StatusBadge } from "../../components/labels.tsx";
import { ErrorNotice } from "../../components/notice.tsx";
import { Card, Table } from "../../components/page.tsx";
import { RunDetails } from "../../components/run-notices.tsx";
import { shortId } from "../../format.ts";
import { workerLabel } from "./waterfall-rows.ts";

const limit = 25;
const columns = ["Graph", "Status", "Run", "Worker", "Region", "Details"];
const indentPx = 20;

const relations = {
  children: {
    title: "Child runs",
    note: "The run's tokens and cost include these runs. Each child's page has its steps.",
  },
  submitted: {
    title: "Submitted runs",
    note: "These runs are independent. Cancelling this run does not stop them, and its cost does not include them.",
  },
  cancelled: { title: "Cancelled runs", note: "The workflows of these runs name this event in cancelOn." },
};
type Relation = keyof typeof relations;

/** The run's children, the runs that it has started with `ctx.submit`, and those that it has cancelled as an event. */
export function ChildTree({ run }: { run: Run }): ReactNode {
  return (
    <>
      <RunTree run={run} relation="children" />
      <RunTree run={run} relation="submitted" />
      <RunTree run={run} relation="cancelled" />
    </>
  );
}

function RunTree({ run, relation }: { run: Run; relation: Relation }): ReactNode {
  const level = useLevel(run.runId, run.status === RunStatus.SUCCEEDED, relation);
  const { data, error } = level.query;
  // The timeline already reports a denied request.
  const isExpected = hasCode(error, Code.PermissionDenied);
  if (error && !data) return !isExpected && <ErrorNotice error={error} />;
  if (!data?.counts?.total) return null;
  return (
    <Card
      title={relations[relation].title}
      note={level.isIndependent ? data.counts.total.toLocaleString() : <Progress {...data.counts} />}
      actions={level.isIndependent ? <PageButtons {...level} /> : <LevelControls {...level} />}
    >
      <div className="tree">
        <Table columns={columns}>
          <LevelRows level={level} depth={0} />
        </Table>
      </div>
      <small className="muted tree-note">{relations[relation].note}</small>
    </Card>
  );
}

type Level = ReturnType<typeof useLevel>;

function useLevel(runId: string, hasSucceeded: boolean, relation: Relation = "children") {
  const [view, setView] = useState({ status: "", cursors: [] as readonly string[] });
  const request = {
    runId,
    submitted: relation === "submitted",
    cancelled: relation === "cancelled",
    statuses: view.status ? [view.status] : [],
    after: view.cursors.at(-1),
    limit,
  };
  const query = useQuery({
    queryKey: ["children", request, hasSucceeded],
    queryFn: ({ signal }) => client.listChildren(request, { signal }),
    placeholderData: keepPreviousData,
    // Children and submitted runs can outlive the run that started them.
    refetchInterval: ({ state: { data } }) =>
      !(hasSucceeded && data?.counts?.unfinished === 0 && !data.children.some(mayChange)) && refreshMs,
  });
  return { query, view, setView, isIndependent: relation !== "children" };
}

function mayChange({ run }: ChildRun): boolean {
  return run !== undefined && (isUnfinished(run) || run.status === RunStatus.INTERRUPTED);
}

function LevelRows({ level: { query, isIndependent }, depth }: { level: Level; depth: number }): ReactNode {
  const { data, error } = query;
  if (!error && data?.children.length)
    return data.children.map((child, index) => (
      // biome-ignore lint/suspicious/noArrayIndexKey: A refused submission has no ID, and several may have joined one run.
      <ChildRow key={`${index} ${child.runId}`} child={child} depth={depth} isIndependent={isIndependent} />
    ));
  return (
    <tr>
      <td colSpan={columns.length} className="muted">
        {error ? <ErrorNotice error={error} /> : data ? "No children match." : "Loading…"}
      </td>
    </tr>
  );
}

function ChildRow({
  child,
  depth,
  isIndependent,
}: {
  child: ChildRun;
  depth: number;
  isIndependent: boolean;
}): ReactNode {
  const { runId, graph, status, run, childCount, detached, workerName = "", region, problem } = child;
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <tr data-depth={depth}>
        <td>
          <div className="tree-label" style={{ marginLeft: depth * indentPx }}>
            {childCount > 0 && (
              <button
                type="button"
                className="link"
                aria-label={`Children of ${runId}`}
                aria-expanded={isOpen}
                onClick={() => setOpen(!isOpen)}
              >
                {isOpen ? <ChevronDown /> : <ChevronRight />}
              </button>
            )}
            {graph} {childCount > 0 && <span className="tag">{childCount.toLocaleString()}</span>}
          </div>
        </td>
        <td>{run ? <RunBadge run={run} /> : <StatusBadge status={status} />}</td>
        <td>{run ? <IdLink page="runs" id={runId} /> : <span className="mono muted">{shortId(runId)}</span>}</td>
        <td>{run?.workerId ? workerLabel({ workerName, workerId: run.workerId }) : "–"}</td>
        <td>{region || "–"}</td>
        <td className="fill muted" title={problem}>
          {detached && !isIndependent && <span className="tag">detached</span>}
          {run ? <RunDetails run={run} /> : problem}
        </td>
      </tr>
      {isOpen && <Subtree parent={child} depth={depth + 1} />}
    </>
  );
}

function Subtree({ parent, depth }: { parent: ChildRun; depth: number }): ReactNode {
  const level = useLevel(parent.runId, parent.status === "succeeded");
  const counts = level.query.data?.counts;
  return (
    <>
      {counts && (
        <tr>
          <td colSpan={columns.length}>
            <div className="row muted tree-label" style={{ marginLeft: depth * indentPx }}>
              <Progress {...counts} />
              {counts.total > limit && <LevelControls {...level} />}
            </div>
          </td>
        </tr>
      )}
      <LevelRows level={level} depth={depth} />
    </>
  );
}

function Progress({ total, unfinished, succeeded, failed, cancelled }: ChildCounts): ReactNode {
  return (
    <span className="row">
      <span className="meter">
        {Object.entries({ good: succeeded, bad: failed, neutral: cancelled }).map(
          ([tone, count]) =>
            count > 0 && <span key={tone} className={tone} style={{ width: `${(100 * count) / total}%` }} />,
        )}
      </span>
      {(total - unfinished).toLocaleString()} of {total.toLocaleString()} ended
      {failed > 0 && <span className="error-text">{failed.toLocaleString()} failed</span>}
    </span>
  );
}

function LevelControls(level: Level): ReactNode {
  const { query, view, setView } = level;
  return (
    <>
      <select
        aria-label="Child status"
        value={view.status}
        onChange={({ target }) => setView({ status: target.value, cursors: [] })}
      >
        <option value="">All children</option>
        {childOutcomes.map((outcome) => (
          <option key={outcome} value={outcome}>
            {query.data?.counts?.[outcome].toLocaleString()} {outcome}
          </option>
        ))}
      </select>
      <PageButtons {...level} />
    </>
  );
}

function PageButtons({ query: { data, isPlaceholderData }, view: { status, cursors }, setView }: Level): ReactNode {
  const next = data?.next;
  if (!next && cursors.length === 0) return null;
  return (
    <>
      <button
        type="button"
        disabled={cursors.length === 0}
        onClick={() => setView({ status, cursors: cursors.slice(0, -1) })}
      >
        Previous
      </button>
      <button
        type="button"
        disabled={!next || isPlaceholderData}
        onClick={() => setView({ status, cursors: [...cursors, next!] })}
      >
        Next
      </button>
    </>
  );
}
