import { type ReactNode, useState } from "react";
import { maxSelectedRuns, type RunSelection, selectAllRuns } from "../api/bulk-actions.ts";
import { client } from "../api/client.ts";
import { type Run, runStatusName, toMs } from "../api/messages.ts";
import { useListedRun, useLongAction, usePermissions, useSearch } from "../api/queries.ts";
import { withFields } from "../components/form.tsx";
import { IdLink, StatusBadge } from "../components/labels.tsx";
import { ErrorNotice, Notice } from "../components/notice.tsx";
import { Card, Page, Table } from "../components/page.tsx";
import { Empty, QueryView } from "../components/query-view.tsx";
import { RunActions } from "../components/run-actions.tsx";
import { RunFilters, toRunSearch } from "../components/run-filters.tsx";
import { RunDetails } from "../components/run-notices.tsx";
import { Pager } from "../components/search-controls.tsx";
import { useSeen } from "../components/use-seen.ts";
import { formatCost, formatDuration, formatTime } from "../format.ts";
import { href, navigate, type Params, useRoute } from "../router.ts";
import { useRunSummary } from "./run/use-run-summary.ts";

export function RunsPage(): ReactNode {
  const { params } = useRoute();
  const openById = (
    <form onSubmit={withFields(({ run }) => navigate("runs", { id: run?.trim() }))}>
      <input name="run" aria-label="Go to run ID" placeholder="Go to run ID" />
    </form>
  );
  return (
    <Page title="Runs" actions={openById}>
      <RunFilters />
      <RunList key={href("runs", params)} params={params} />
    </Page>
  );
}

function RunList({ params }: { params: Params }): ReactNode {
  const [selection, setSelection] = useState<RunSelection>({ runs: [] });
  const selected = selection.runs;
  const select = (runs: readonly Run[]) => setSelection({ runs });
  const { mayWrite } = usePermissions();
  const query = useSearch(
    ["runs", params],
    () => client.searchRuns(toRunSearch(params)),
    // Rows must not move while the user is selecting them.
    selected.length > 0,
  );
  const runs = query.data?.runs ?? [];
  const selectedIds = new Set(selected.map(({ runId }) => runId));
  const toggle = (run: Run) =>
    select(selectedIds.has(run.runId) ? selected.filter(({ runId }) => runId !== run.runId) : [...selected, run]);
  const search = useLongAction("Select all matching", (_input, progress) =>
    selectAllRuns(toRunSearch(params), progress).then(setSelection),
  );
  const selectMatching = (
    <button type="button" className="link" disabled={search.isPending} onClick={() => search.mutate()}>
      {search.isPending ? `Found ${search.done.toLocaleString()}…` : "Select all matching"}
    </button>
  );
  const selectAll = (
    <input
      type="checkbox"
      aria-label="Select all"
      checked={runs.every(({ runId }) => selectedIds.has(runId))}
      onChange={({ target }) => select(target.checked ? runs : [])}
    />
  );
  return (
    <Card
      title={selected.length > 0 ? `${selected.length.toLocaleString()} selected` : orderOf(params)}
      note={mayWrite && selectMatching}
      actions={<RunActions subject={selection} onDone={() => select([])} />}
    >
      <ErrorNotice error={search.error} />
      {selected.length === maxSelectedRuns && (
        <Notice tone="warn" title="Only the newest matches are selected">
          Act on these, then search again for the rest.
        </Notice>
      )}
      <QueryView query={query}>
        {() =>
          runs.length === 0 ? (
            <Empty title="No runs">Change the filters, or start a run in the playground.</Empty>
          ) : (
            <Table
              first={mayWrite && selectAll}
              columns={["Status", "Run and thread", "Graph", "User", "Created", "Duration", "Cost", "Details"]}
            >
              {runs.map((run) => (
                <RunRow
                  key={run.runId}
                  run={run}
                  isSelected={selectedIds.has(run.runId)}
                  onToggle={() => toggle(run)}
                />
              ))}
            </Table>
          )
        }
      </QueryView>
      <Pager next={query.data?.next ?? ""} />
    </Card>
  );
}

function orderOf({ waitsIn, holds }: Params): string {
  return waitsIn ? "In the order of the line" : holds ? "Holders" : "Newest first";
}

function RunRow({ run, isSelected, onToggle }: { run: Run; isSelected: boolean; onToggle: () => void }): ReactNode {
  const { mayWrite } = usePermissions();
  const [ref, isSeen] = useSeen();
  const { durationMs, cost, isPartial, message } = useRunSummary(run, isSeen);
  const reason = run.waiting?.reason ?? "";
  const detailed = useListedRun(run.runId, isSeen && ["key", "limit", "start"].includes(reason));
  return (
    <tr ref={ref} className="run-row">
      {mayWrite && (
        <td>
          <input type="checkbox" aria-label={`Select ${run.runId}`} checked={isSelected} onChange={onToggle} />
        </td>
      )}
      <td>
        <StatusBadge status={runStatusName(run)} />
      </td>
      <td>
        <IdLink page="runs" id={run.runId} />
        <div className="secondary">
          <IdLink page="threads" id={run.threadId} />
        </div>
      </td>
      <td>{run.graph?.name}</td>
      <td className="user" title={run.user}>
        {run.user}
      </td>
      <td className="muted" data-column="created">
        {formatTime(toMs(run.createdAt))}
      </td>
      <td data-column="duration">{durationMs ? formatDuration(durationMs) : ""}</td>
      <td data-column="cost">{cost ? `${isPartial ? "≥ " : ""}${formatCost(cost)}` : ""}</td>
      <td className="fill">
        <div className="one-line" title={message}>
          {message}
        </div>
        <div className="one-line muted">
          {run.parentRunId && <span className="tag">child</span>}
          {run.superseded && <span className="tag">{run.superseded}</span>}
          <RunDetails run={detailed?.waiting?.reason === reason ? detailed : run} />
        </div>
      </td>
    </tr>
  );
}
