import { create } from "@bufbuild/protobuf";
import type { ReactNode } from "react";
import { type GetStatsResponse, type WorkflowStats, WorkflowStatsSchema } from "../../api/messages.ts";
import { useGraphs } from "../../api/queries.ts";
import { Page, Table } from "../../components/page.tsx";
import { Empty, QueryView } from "../../components/query-view.tsx";
import { href, useRoute } from "../../router.ts";
import { EndsChart, peakOf } from "./ends-chart.tsx";
import {
  CountLink,
  DurationLink,
  formatFailureRate,
  OldestQueued,
  PeriodPicker,
  ScanNotice,
  Totals,
} from "./stats-figures.tsx";
import { UsageCard } from "./usage-card.tsx";
import { countOf, measuredRuns, measures, useStats } from "./use-stats.ts";

const intervals = 24;
const columns = [
  "Workflow",
  "Ends over time",
  ...Object.values(measures).map(({ label }) => label),
  "Median",
  "95th pct.",
];

export function WorkflowsPage(): ReactNode {
  const query = useStats(undefined, intervals);
  return (
    <Page title="Workflows" note="Most failures first" actions={<PeriodPicker />}>
      <QueryView query={query}>{(stats) => <WorkflowList stats={stats} />}</QueryView>
    </Page>
  );
}

function WorkflowList({ stats }: { stats: GetStatsResponse }): ReactNode {
  const declared = new Set(useGraphs().data?.flatMap(({ name, current }) => (current ? name : [])));
  const idle = [...declared].filter((name) => !stats.workflows.some(({ graph }) => graph === name));
  const workflows = [...stats.workflows, ...idle.map((graph) => create(WorkflowStatsSchema, { graph }))].sort(
    compareUrgency,
  );
  return (
    <>
      <ScanNotice scanLimit={stats.scanLimit} />
      <Totals stats={stats} />
      <div className="card workflow-list">
        {workflows.length === 0 ? (
          <Empty title="No workflows">Workflows and graphs appear once a worker has started.</Empty>
        ) : (
          <Table columns={columns}>
            {workflows.map((workflow) => (
              <WorkflowRow key={workflow.graph} workflow={workflow} stats={stats} />
            ))}
          </Table>
        )}
      </div>
      <UsageCard workflows={stats.workflows} />
    </>
  );
}

function WorkflowRow({ workflow, stats }: { workflow: WorkflowStats; stats: GetStatsResponse }): ReactNode {
  const { graph, counts, ends, medianMs, p95Ms } = workflow;
  const { hours } = useRoute().params;
  return (
    <tr>
      <th scope="row">
        <a href={href("workflows", { id: graph, hours })}>{graph}</a>
      </th>
      <td className="chart-cell">
        {peakOf(ends) > 0 ? (
          <EndsChart graph={graph} ends={ends} isSmall />
        ) : (
          <span className="muted" data-label="Ends over time">
            None in this period
          </span>
        )}
      </td>
      {Object.entries(measures).map(([name, measure]) => (
        <td key={name} data-label={measure.label} data-measure={name}>
          <CountLink count={countOf(counts, measure)} runs={measuredRuns(graph, stats, measure)} />
          {name === "failed" && <span className="aside">{formatFailureRate([workflow])}</span>}
          {name === "backlog" && <OldestQueued workflows={[workflow]} nowMs={stats.untilMs} />}
        </td>
      ))}
      <td data-label="Median">
        <DurationLink ms={medianMs} graph={graph} period={stats} />
      </td>
      <td data-label="95th pct.">
        <DurationLink ms={p95Ms} graph={graph} period={stats} />
      </td>
    </tr>
  );
}

/** Sorts by failures, then by whether a workflow has runs. Other counts change often, and would move rows under the pointer. */
function compareUrgency(a: WorkflowStats, b: WorkflowStats): number {
  const failed = ({ counts }: WorkflowStats) => countOf(counts, measures.failed);
  const hasAny = ({ counts }: WorkflowStats, isEnding: boolean) =>
    Number(Object.values(measures).some((each) => each.isEnding === isEnding && countOf(counts, each) > 0));
  const rank = (workflow: WorkflowStats) => 2 * hasAny(workflow, true) || hasAny(workflow, false);
  return failed(b) - failed(a) || rank(b) - rank(a) || a.graph.localeCompare(b.graph);
}
