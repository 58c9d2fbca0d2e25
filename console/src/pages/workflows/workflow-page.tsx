import type { ReactNode } from "react";
import { formatMoment } from "../../../../src/run/api/run-labels.ts";
import type { FailureGroup, GetStatsResponse, LineStats, WorkflowStats } from "../../api/messages.ts";
import { IdLink } from "../../components/labels.tsx";
import { Card, Page, Table } from "../../components/page.tsx";
import { QueryView } from "../../components/query-view.tsx";
import { RunActions } from "../../components/run-actions.tsx";
import { toRunSearch } from "../../components/run-filters.tsx";
import { describeLine } from "../../components/run-notices.tsx";
import { formatDuration } from "../../format.ts";
import { href } from "../../router.ts";
import { EndsChart, peakOf } from "./ends-chart.tsx";
import { CountLink, DurationLink, PeriodPicker, ScanNotice, Totals } from "./stats-figures.tsx";
import { UsageCard } from "./usage-card.tsx";
import { type Period, runsOf, useStats } from "./use-stats.ts";

const intervals = 48;

export function WorkflowPage({ id: graph }: { id: string }): ReactNode {
  const query = useStats(graph, intervals);
  return (
    <Page title={graph} note={<a href={href("runs", runsOf(graph))}>All runs</a>} actions={<PeriodPicker />}>
      <QueryView query={query}>
        {(stats) => (
          <>
            <ScanNotice scanLimit={stats.scanLimit} />
            <Totals stats={stats} graph={graph} />
            {stats.workflows[0] && <EndsCard workflow={stats.workflows[0]} period={stats} />}
            <Failures graph={graph} stats={stats} />
            <UsageCard workflows={stats.workflows} />
            {stats.lines.length > 0 && (
              <Card title="Limits and keys" note="Longest line first">
                <Table columns={["Limit or key", "Holding", "In line", "Held by"]}>
                  {stats.lines.map((line) => (
                    <LineRow key={line.line} line={line} />
                  ))}
                </Table>
              </Card>
            )}
          </>
        )}
      </QueryView>
    </Page>
  );
}

function EndsCard({ workflow, period }: { workflow: WorkflowStats; period: Period }): ReactNode {
  const { graph, ends, medianMs, p95Ms } = workflow;
  const peak = peakOf(ends);
  const note =
    peak > 0 && `Up to ${peak.toLocaleString()} in ${formatDuration((period.untilMs - period.sinceMs) / intervals)}`;
  const durations = (
    <>
      <span className="muted">Median</span> <DurationLink ms={medianMs} graph={graph} period={period} />
      <span className="muted">95th percentile</span> <DurationLink ms={p95Ms} graph={graph} period={period} />
    </>
  );
  return (
    <Card title="Ends over time" note={note} actions={durations}>
      <div className="padded">
        <EndsChart graph={graph} ends={ends} />
        <div className="axis">
          <span>{formatMoment(period.sinceMs, period.untilMs)}</span>
          <span>now</span>
        </div>
      </div>
    </Card>
  );
}

function Failures({ graph, stats }: { graph: string; stats: GetStatsResponse }): ReactNode {
  return (
    <Card title="Failures" note="Grouped by error, largest group first">
      {stats.failures.length === 0 && <p className="padded muted">No run has failed in this period.</p>}
      {stats.failures.map((group) => (
        <FailureRow key={group.errorGroup} graph={graph} group={group} period={stats} />
      ))}
    </Card>
  );
}

function FailureRow({ graph, group, period }: { graph: string; group: FailureGroup; period: Period }): ReactNode {
  const { errorGroup, count, message, code, node, task, runId, firstAtMs, lastAtMs } = group;
  const runs = runsOf(graph, period, { error: errorGroup });
  const place = task ?? (node === graph ? undefined : node);
  return (
    <article className="failure-group" data-measure="failed">
      <CountLink count={count} runs={runs} />
      <div>
        <a className="mono two-lines" href={href("runs", runs)} title={message}>
          {message || code}
        </a>
        <div className="aside">
          {place && <span className="tag">{place}</span>}
          {code !== "NodeFailed" && <span className="tag">{code}</span>}
          First {formatMoment(firstAtMs, period.untilMs)} · Last {formatMoment(lastAtMs, period.untilMs)} in{" "}
          <IdLink page="runs" id={runId} />
        </div>
      </div>
      <div className="row">
        <RunActions subject={{ search: toRunSearch(runs), label: message }} />
      </div>
    </article>
  );
}

function LineRow({ line }: { line: LineStats }): ReactNode {
  const { kind, name, value, limit, holding, holders, waiting } = line;
  // A shared limit also counts the runs of other workflows.
  const runs = (filter: string) => runsOf(undefined, undefined, { [filter]: line.line, line: describeLine(line) });
  return (
    <tr className="line-row">
      <td>
        <span className="tag">{kind}</span> {name} {value !== undefined && <code>{value}</code>}
      </td>
      <td data-label="Holding">
        <progress aria-label="Permits in use" value={holding} max={limit} />
        <CountLink count={holding} runs={runs("holds")} /> <span className="muted">of {limit.toLocaleString()}</span>
      </td>
      <td data-label="In line">
        <CountLink count={waiting} runs={runs("waitsIn")} />
      </td>
      <td data-label="Held by">
        <div className="row">
          {holders.map((runId) => (
            <IdLink key={runId} page="runs" id={runId} />
          ))}
          {holding > holders.length && "…"}
        </div>
      </td>
    </tr>
  );
}
