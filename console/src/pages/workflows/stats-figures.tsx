/** The parts that the list of workflows and a workflow's page share. */
import type { ReactNode } from "react";
import type { GetStatsResponse, WorkflowStats } from "../../api/messages.ts";
import { Notice } from "../../components/notice.tsx";
import { formatDuration, sumOf } from "../../format.ts";
import { href, type Params, setParams } from "../../router.ts";
import { countOf, measuredRuns, measures, type Period, periods, runsOf, usePeriodHours } from "./use-stats.ts";

export function PeriodPicker(): ReactNode {
  const selected = usePeriodHours();
  return (
    <fieldset className="segments" aria-label="Period">
      {periods.map(({ hours, label }) => (
        <button
          type="button"
          key={hours}
          aria-pressed={hours === selected}
          onClick={() => setParams({ hours: String(hours) })}
        >
          {label}
        </button>
      ))}
    </fieldset>
  );
}

export function ScanNotice({ scanLimit }: { scanLimit: number | undefined }): ReactNode {
  return (
    scanLimit !== undefined && (
      <Notice tone="warn" title="These numbers may be too low">
        The server stopped counting after {scanLimit.toLocaleString()} records. Choose a shorter period.
      </Notice>
    )
  );
}

/** A number that links to its runs. */
export function CountLink({ count, runs }: { count: number; runs: Params }): ReactNode {
  return (
    <a className="stat" data-zero={count === 0} href={href("runs", runs)}>
      {count.toLocaleString()}
    </a>
  );
}

export function DurationLink({
  ms,
  graph,
  period,
}: {
  ms: number | undefined;
  graph: string;
  period: Period;
}): ReactNode {
  if (ms === undefined) return <span className="muted">–</span>;
  return (
    <a className="stat" href={href("runs", runsOf(graph, period, { status: "succeeded,failed,dead" }))}>
      {formatDuration(ms)}
    </a>
  );
}

/** Links to the run that has been queued longest. */
export function OldestQueued({ workflows, nowMs }: { workflows: readonly WorkflowStats[]; nowMs: number }): ReactNode {
  const [oldest] = workflows.flatMap(({ oldestQueued }) => oldestQueued ?? []).sort((a, b) => a.sinceMs - b.sinceMs);
  return (
    oldest && (
      <a className="aside" href={href("runs", { id: oldest.runId })}>
        oldest {formatDuration(nowMs - oldest.sinceMs)}
      </a>
    )
  );
}

/** Returns the share of failures among the runs that were not cancelled, or "" without a failure. */
export function formatFailureRate(workflows: readonly WorkflowStats[]): string {
  const failed = sumOf(workflows, ({ counts }) => countOf(counts, measures.failed));
  if (failed === 0) return "";
  const rate = failed / (failed + sumOf(workflows, ({ counts }) => countOf(counts, measures.succeeded)));
  return rate.toLocaleString(undefined, { style: "percent", maximumSignificantDigits: rate < 0.1 ? 2 : 3 });
}

/** The totals of all workflows, or of the one that is `graph`. */
export function Totals({ stats, graph }: { stats: GetStatsResponse; graph?: string }): ReactNode {
  const { workflows, untilMs } = stats;
  const rate = formatFailureRate(workflows);
  return (
    <dl className="totals">
      {Object.entries(measures).map(([name, measure]) => (
        <div key={name} className={`card ${measure.tone}`} data-measure={name}>
          <dt>
            {measure.label}
            {!measure.isEnding && " now"}
          </dt>
          <dd>
            <CountLink
              count={sumOf(workflows, ({ counts }) => countOf(counts, measure))}
              runs={measuredRuns(graph, stats, measure)}
            />
            {name === "failed" && <span className="aside">{rate}</span>}
            {name === "backlog" && <OldestQueued workflows={workflows} nowMs={untilMs} />}
          </dd>
        </div>
      ))}
    </dl>
  );
}
