import { type ReactNode, useState } from "react";
import { client } from "../api/client.ts";
import { chainIdOf, type Run, RunStatus, runStatusName, statusName, toMs } from "../api/messages.ts";
import { useSearch } from "../api/queries.ts";
import { selectLatestRuns } from "../api/run-chains.ts";
import { withFields } from "../components/form.tsx";
import { IdLink, StatusBadge, Tags } from "../components/labels.tsx";
import { Card, Page, Table } from "../components/page.tsx";
import { Empty, QueryView } from "../components/query-view.tsx";
import { RunActions } from "../components/run-actions.tsx";
import { Pager, SearchFilters, toSearchRequest } from "../components/search-controls.tsx";
import { formatCount, formatTime } from "../format.ts";
import { href, navigate, type Params, useRoute } from "../router.ts";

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
      <SearchFilters statuses={statuses.map(statusName)} />
      <RunList key={href("runs", params)} params={params} />
    </Page>
  );
}

function RunList({ params }: { params: Params }): ReactNode {
  const [selectedIds, select] = useState<readonly string[]>([]);
  const query = useSearch(
    ["runs", params],
    async () => {
      const { runs, next } = await client.searchRuns({
        ...toSearchRequest(params),
        statuses: statuses.filter((status) => statusName(status) === params.status),
      });
      return { runs: await selectLatestRuns(runs), next };
    },
    // Rows must not move while the user is selecting them.
    selectedIds.length > 0,
  );
  const runs = query.data?.runs ?? [];
  const selected = runs.filter(({ runId }) => selectedIds.includes(runId));
  const toggle = (id: string) =>
    select(selectedIds.includes(id) ? selectedIds.filter((other) => other !== id) : [...selectedIds, id]);
  const selectAll = (
    <input
      type="checkbox"
      aria-label="Select all"
      checked={selected.length === runs.length}
      onChange={({ target }) => select(target.checked ? runs.map(({ runId }) => runId) : [])}
    />
  );
  return (
    <Card
      title={selected.length > 0 ? `${selected.length} selected` : "Newest first"}
      actions={<RunActions runs={selected} onDone={() => select([])} />}
    >
      <QueryView query={query}>
        {() =>
          runs.length === 0 ? (
            <Empty title="No runs">Change the filters, or start a run in the playground.</Empty>
          ) : (
            <Table first={selectAll} columns={["Status", "Run", "Graph", "Thread", "Created", "Details"]}>
              {runs.map((run) => (
                <tr key={run.runId}>
                  <td>
                    <input
                      type="checkbox"
                      aria-label={`Select ${chainIdOf(run)}`}
                      checked={selected.includes(run)}
                      onChange={() => toggle(run.runId)}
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

function RunDetails({ run: { error, waiting, history, metadata } }: { run: Run }): ReactNode {
  if (error)
    return (
      <span className="error-text" title={error.message}>
        {error.causes[0]?.message || error.message}
      </span>
    );
  if (waiting) return <span title={waiting.message}>{waiting.message}</span>;
  return (
    <>
      <Tags values={metadata} />
      {history.length > 0 && formatCount(history.length, "hand-off")}
    </>
  );
}
