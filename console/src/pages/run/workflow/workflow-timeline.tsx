import {
  ArrowRightLeft,
  Bot,
  Clock,
  GitBranch,
  ListChecks,
  type LucideIcon,
  MessageCircleQuestion,
  Moon,
  Radio,
  RotateCw,
  Sparkles,
  Wrench,
} from "lucide-react";
import { Fragment, type ReactNode, useMemo, useState } from "react";
import { formatMoment } from "../../../../../src/run/api/run-labels.ts";
import type { Run, TimelineSpan } from "../../../api/messages.ts";
import { JsonView } from "../../../components/json-view.tsx";
import { formatCount, formatDuration } from "../../../format.ts";
import { navigate } from "../../../router.ts";
import { RetryFromDialog } from "../retry-from-dialog.tsx";
import { LogLines, useTaskLines } from "../run-log.tsx";
import { TaskAttempts } from "../task-attempts.tsx";
import { Bar, TimeAxis } from "../time-axis.tsx";
import { createTimeScale, type TimeScale } from "../time-scale.ts";
import type { WorkflowRow } from "./workflow-rows.ts";

interface Props {
  readonly run: Run;
  readonly onSelectCall: (span: TimelineSpan) => void;
}

const icons: Readonly<Record<WorkflowRow["kind"], LucideIcon>> = {
  task: ListChecks,
  sleep: Moon,
  signal: Radio,
  question: MessageCircleQuestion,
  child: GitBranch,
  agent: Bot,
  model: Sparkles,
  tool: Wrench,
  handoff: ArrowRightLeft,
  retry: RotateCw,
  queue: Clock,
};

/** A task or a wait opens in place, a child leads to its own page, and a model or tool call opens below. */
export function WorkflowTimeline({ rows, ...props }: Props & { rows: readonly WorkflowRow[] }): ReactNode {
  const scale = useMemo(() => toTimeScale(rows), [rows]);
  const roundStarts = useMemo(() => findRoundStarts(rows), [rows]);
  return (
    <div className="workflow-timeline">
      <TimeAxis scale={scale} columns={["Step", "Outcome"]}>
        {rows.map((row) => (
          <Fragment key={row.key}>
            {roundStarts.has(row) && <h3 className="round muted">Round {(row.round ?? 1).toLocaleString()}</h3>}
            <Row row={row} scale={scale} {...props} />
          </Fragment>
        ))}
      </TimeAxis>
    </div>
  );
}

function Row({ row, scale, run, onSelectCall }: Props & { row: WorkflowRow; scale: TimeScale }): ReactNode {
  const { kind, label, note, outcome, tone, startMs, endMs, bars, task, wait, span, childId, from = task?.from } = row;
  const [isOpen, setOpen] = useState(false);
  const lines = useTaskLines(task);
  const Icon = icons[kind];
  const open = childId
    ? () => navigate("runs", { id: childId })
    : span
      ? () => onSelectCall(span)
      : () => setOpen(!isOpen);
  const isData = task?.status === "succeeded" && !task.discarded;
  return (
    <>
      <button
        type="button"
        className={`waterfall-row ${tone}`}
        data-kind={kind}
        data-discarded={row.isDiscarded}
        aria-expanded={childId || span ? undefined : isOpen}
        onClick={open}
      >
        <span className="waterfall-label" title={`${label} ${note ?? ""}`}>
          <Icon />
          <span className="name">{label}</span> <small className="muted">{note}</small>
          {task && task.attempts > 1 && <small className="tag">{formatCount(task.attempts, "attempt")}</small>}
          {lines.length > 0 && <small className="tag">{formatCount(lines.length, "line")}</small>}
        </span>
        <span className={`row-outcome one-line ${tone === "bad" ? "error-text" : "muted"} ${isData ? "mono" : ""}`}>
          {outcome}
        </span>
        <span className="duration muted">{formatDuration(endMs - startMs)}</span>
        <span className="track">
          {bars && (
            <span className="thread">
              <Bar scale={scale} startMs={startMs} endMs={endMs} />
            </span>
          )}
          {(bars ?? [{ startMs, endMs }]).map((bar, index) => (
            // biome-ignore lint/suspicious/noArrayIndexKey: bars have no identity, and no state.
            <Bar key={index} scale={scale} {...bar} />
          ))}
        </span>
      </button>
      {isOpen && (
        <div className="stack row-details">
          <p className="muted">
            Started at {formatMoment(startMs, Date.now())}
            {task?.id && (
              <>
                {" "}
                with the ID <code>{task.id}</code>
              </>
            )}
          </p>
          {task?.history.length ? (
            <TaskAttempts task={task} />
          ) : (
            <>
              <LogLines lines={lines} />
              {task?.error && <p className="error-text verbatim">{task.error}</p>}
            </>
          )}
          {!task && <p className="verbatim">{wait ? wait.question : outcome}</p>}
          <Result json={(task ?? wait)?.resultJson} />
          <div className="row">{from && <RetryFromDialog run={run} from={from} />}</div>
        </div>
      )}
    </>
  );
}

function Result({ json }: { json: string | undefined }): ReactNode {
  return json !== undefined && <JsonView value={JSON.parse(json)} />;
}

function toTimeScale(rows: readonly WorkflowRow[]): TimeScale {
  return createTimeScale(
    rows.flatMap(({ startMs, endMs, bars }) => [
      { kind: "wait", startMs, endMs },
      // A wait ends with a moment of work, so that two waits in a row are skipped separately.
      ...(bars ?? [{ startMs: endMs, endMs }]).map((bar) => ({ ...bar, kind: "work" })),
    ]),
  );
}

/** Returns the first row of each round, if there are several. The tasks of a subgraph name no round. */
function findRoundStarts(rows: readonly WorkflowRow[]): Set<WorkflowRow> {
  const own = rows.filter(({ task, wait }) => wait || (task && !task.ns));
  const hasRounds = own.some(({ round }) => round);
  return new Set(hasRounds ? own.filter(({ round }, index) => index === 0 || round !== own[index - 1]!.round) : []);
}
