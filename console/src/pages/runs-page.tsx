import { type ReactNode, useState } from "react";
import { findAllRuns, maxSelectedRuns } from "../api/bulk-actions.ts";
import { client } from "../api/client.ts";
import { chainIdOf, type Run, RunStatus, runStatusName, statusName, toMs } from "../api/messages.ts";
import { useLongAction, useSearch } from "../api/queries.ts";
import { selectLatestRuns } from "../api/run-chains.ts";
import { withFields } from "../components/form.tsx";
import { IdLink, StatusBadge } from "../components/labels.tsx";
import { ErrorNotice, Notice } from "../components/notice.tsx";
import { Card, Page, Table } from "../components/page.tsx";
import { Empty, QueryView } from "../components/query-view.tsx";
import { RunActions } from "../components/run-actions.tsx";
import { RunDetails } from "../components/run-notices.tsx";
import { Pager, SearchFilters, toSearchRequest } from "../components/search-controls.tsx";
import { formatTime } from "../format.ts";
import { href, navigate, type Params, setParams, useRoute } from "../router.ts";

const { QUEUED, RUNNING, INTERRUPTED, SUCCEEDED, FAILED, DEAD, CANCELLED } = RunStatus;
const statuses = [QUEUED, RUNNING, INTERRUPTED, SUCCEEDED, FAILED, DEAD, CANCELLED];

export function RunsPage(): ReactNode {
  const { params } = useRoute();
  const openById = (
    <form onSubmit={withFields(({ run }) => navigate("runs", { id: run?.trim() }))}>
      <input name="run" aria-label="Go to run ID" placeholder="Go to run ID" />
    </form>
  );
  return (
    <Page title="Runs" actions={openById}>
      <SearchFilters statuses={statuses.map(statusName)}>
        <select
          aria-label="Child runs"
          value={params.children ?? ""}
          onChange={({ target }) => setParams({ children: target.value, after: "" })}
        >
          <option value="">Without child runs</option>
          <option value="include">With child runs</option>
        </select>
      </SearchFilters>
      <RunList key={href("runs", params)} params={params} />
    </Page>
  );
}

function RunList({ params }: { params: Params }): ReactNode {
  const [selected, select] = useState<readonly Run[]>([]);
  const query = useSearch(
    ["runs", params],
    async () => {
      const { runs, next } = await client.searchRuns(toRunSearch(params));
      return { runs: await selectLatestRuns(runs), next };
    },
    // Rows must not move while the user is selecting them.
    selected.length > 0,
  );
  const runs = query.data?.runs ?? [];
  const selectedIds = new Set(selected.map(({ runId }) => runId));
  const toggle = (run: Run) =>
    select(selectedIds.has(run.runId) ? selected.filter(({ runId }) => runId !== run.runId) : [...selected, run]);
  const search = useLongAction((_input, progress) => findAllRuns(toRunSearch(params), progress).then(select));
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
      title={selected.length > 0 ? `${selected.length.toLocaleString()} selected` : "Newest first"}
      note={selectMatching}
      actions={<RunActions runs={selected} onDone={() => select([])} />}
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
            <Empty title="No runs">
              {query.data?.next
                ? "The matches on this page have all been continued. Older ones follow."
                : "Change the filters, or start a run in the playground."}
            </Empty>
          ) : (
            <Table first={selectAll} columns={["Status", "Run", "Graph", "Thread", "Created", "Details"]}>
              {runs.map((run) => (
                <tr key={run.runId}>
                  <td>
                    <input
                      type="checkbox"
                      aria-label={`Select ${chainIdOf(run)}`}
                      checked={selectedIds.has(run.runId)}
                      onChange={() => toggle(run)}
                    />
                  </td>
                  <td>
                    <StatusBadge status={runStatusName(run)} />
                  </td>
                  <td>
                    <IdLink page="runs" id={chainIdOf(run)} />
                  </td>
                  <td>{run.graph?.name}</td>
                  <td>
                    <IdLink page="threads" id={run.threadId} />
                  </td>
                  <td className="muted">{formatTime(toMs(run.createdAt))}</td>
                  <td className="fill muted">
                    {run.parentRunId && <span className="tag">child</span>}
                    {run.runId.includes("~retry") && <span className="tag">retried</span>}
                    <RunDetails run={run} />
                  </td>
                </tr>
              ))}
            </Table>
          )
        }
      </QueryView>
      <Pager next={query.data?.next ?? ""} />
    </Card>
  );
}

function toRunSearch(params: Params) {
  return {
    ...toSearchRequest(params),
    statuses: statuses.filter((status) => statusName(status) === params.status),
    // The requested thread may be a child's.
    excludeChildren: !params.children && !params.thread,
  };
}
