/** Merges a workflow's tasks, waits, children, model calls, crashes and retries into the rows of one timeline. */
import type { RetryFrom } from "../../../../../src/run/api/retry-api.ts";
import { labelRun, labelTask, labelWait } from "../../../../../src/run/api/run-labels.ts";
import {
  canRetry,
  RunStatus,
  type RunTask,
  statusName,
  type TimelineSpan,
  type TimelineStep,
  type TimelineWait,
  toMs,
} from "../../../api/messages.ts";
import { formatAnswerer, formatCount, formatPreview, formatTokens, summarizeError } from "../../../format.ts";
import { findSubgraphCalls } from "../subgraph-calls.ts";
import { type Interval, timeRangeOf } from "../time-scale.ts";
import type { TimedChild } from "../use-child-usage.ts";
import { type RunPart, timesOf } from "../use-timeline.ts";
import { handoffRows, listHandoffs, outcomeTones, taskTones, workerLabel } from "../waterfall-rows.ts";

export interface WorkflowRow extends Interval {
  readonly key: string;
  readonly kind:
    | "task"
    | "sleep"
    | "signal"
    | "question"
    | "child"
    | "agent"
    | "model"
    | "tool"
    | "handoff"
    | "retry"
    | "queue";
  readonly label: string;
  readonly note?: string | undefined;
  /** One line on how it has ended. */
  readonly outcome?: string | undefined;
  readonly tone: string;
  /** When it did work. The time between these is waiting, which the axis may skip. */
  readonly bars?: readonly (Interval & { readonly tone?: string | undefined })[];
  readonly round?: number | undefined;
  readonly task?: RunTask;
  readonly wait?: TimelineWait;
  readonly span?: TimelineSpan;
  readonly childId?: string;
  readonly isDiscarded?: boolean | undefined;
  /** Selects a call of `ctx.invoke` for a retry. */
  readonly from?: RetryFrom;
}

export interface WorkflowRecords {
  readonly tasks: readonly RunTask[];
  readonly waits: readonly TimelineWait[];
  readonly parts: readonly RunPart[];
  readonly children: readonly TimedChild[];
  readonly discardedSubgraphs: ReadonlySet<string>;
  /** Whether earlier tasks and waits exist. What else happened before the first listed one is then left out too. */
  readonly hasEarlier: boolean;
}

/** A shorter time in the queue is not worth a row. */
const minQueuedMs = 1_000;

export function toWorkflowRows(
  { tasks, waits, parts, children, discardedSubgraphs, hasEarlier }: WorkflowRecords,
  nowMs: number,
): WorkflowRow[] {
  const listed = [...tasks.map((task) => taskRow(task, nowMs)), ...waits.map((wait) => waitRow(wait, nowMs))];
  const sinceMs = hasEarlier ? listed.reduce((min, { startMs }) => Math.min(min, startMs), Infinity) : 0;
  const markDiscarded = ({ ns = "", ...row }: SubgraphRow): Row =>
    discardedSubgraphs.has(ns.split("|")[0]!) ? toDiscarded(row) : row;
  const others = [
    ...children.map((child) => childRow(child, nowMs)),
    ...subgraphRows(parts.flatMap(({ steps }) => steps)).map(markDiscarded),
    ...parts.flatMap(callRows).map(markDiscarded),
    ...parts.flatMap((part, index) => eventRows(part, parts[index + 1], nowMs)),
  ];
  const rows = [...listed, ...others.filter(({ startMs }) => startMs >= sinceMs)].sort((a, b) => a.startMs - b.startMs);
  // Equal calls without an ID can start in the same millisecond.
  const counts = new Map<string, number>();
  return rows.map((row) => {
    const key = `${row.kind} ${row.task?.name} ${row.note} ${row.startMs}`;
    counts.set(key, (counts.get(key) ?? 0) + 1);
    return { ...row, key: `${key} ${counts.get(key)}` };
  });
}

type Row = Omit<WorkflowRow, "key">;
type SubgraphRow = Row & { readonly ns?: string | undefined };

function toDiscarded({ from: _from, ...row }: Row): Row {
  return { ...row, isDiscarded: true, tone: "neutral", outcome: labelTask({ status: "", discarded: true }, 0) };
}

function taskRow(task: RunTask, nowMs: number): Row {
  const { name, id, status, error, resultJson, discarded, retryAtMs, history, round } = task;
  const toneOf = (status: string) => (discarded ? "neutral" : (taskTones[status] ?? "neutral"));
  const bars = (history.length > 0 ? history : [task]).map(({ status, startMs, durationMs }) => ({
    startMs,
    endMs: startMs + durationMs,
    tone: toneOf(status),
  }));
  const label = labelTask(task, nowMs);
  const hasEnded = !discarded && (status === "succeeded" || status === "failed");
  const outcome = hasEnded ? (error ?? resultJson) : error ? `${label}. ${error}` : label;
  const times = { startMs: Math.min(task.startMs, bars[0]!.startMs), endMs: retryAtMs ? nowMs : bars.at(-1)!.endMs };
  return {
    kind: "task",
    label: name,
    note: id,
    outcome: outcome && formatPreview(outcome),
    tone: toneOf(status),
    ...times,
    bars,
    round,
    task,
    isDiscarded: discarded,
  };
}

function waitRow(wait: TimelineWait, nowMs: number): Row {
  const { kind, status, question, resultJson, startMs, durationMs, round } = wait;
  const isOpen = status === "waiting";
  const answerer = wait.answer && formatAnswerer(wait.answer);
  return {
    kind: kind === "signal" || kind === "question" ? kind : "sleep",
    label: labelWait(wait, nowMs),
    outcome: formatPreview([question, resultJson].filter(Boolean).join(" → ")) + (answerer ? ` by ${answerer}` : ""),
    tone: isOpen ? "warn pulsing" : status === "stopped" ? "neutral" : "warn",
    startMs,
    endMs: Math.max(startMs + durationMs, isOpen ? nowMs : 0),
    round,
    wait,
  };
}

function childRow({ run, parts }: TimedChild, nowMs: number): Row {
  const status = statusName(run.status);
  return {
    kind: "child",
    label: run.graph?.name ?? "",
    note: "child run",
    outcome: (run.error && summarizeError(run.error)) || labelRun({ status, waiting: run.waiting }, nowMs),
    tone: status === "dead" ? "bad" : status === "succeeded" ? "accent" : (taskTones[status] ?? "neutral"),
    startMs: parts[0]!.startMs,
    endMs: run.status === RunStatus.INTERRUPTED ? nowMs : parts.at(-1)!.endMs,
    bars: parts,
    childId: run.runId,
  };
}

/** The agents and graphs that the function has invoked. Their times are those of their nodes. */
function subgraphRows(steps: readonly TimelineStep[]): SubgraphRow[] {
  const nodes = steps.flatMap(({ spans }) => spans).filter(({ kind }) => kind === "node");
  const nodesByNs = Map.groupBy(nodes, ({ ns }) => ns);
  const calls = [...findSubgraphCalls(steps).values()].filter(({ ns, parentNs }) => !parentNs && nodesByNs.has(ns));
  // A namespace ends with the number of the call among those of its name.
  const indexOf = (ns: string) => Number(ns.slice(ns.lastIndexOf("-") + 1));
  // A retry or a new round repeats these numbers, which then select only the newest call.
  const newest = new Map(
    calls.filter(({ ns }) => !isInsideTask(ns)).map(({ ns, name }) => [`${indexOf(ns)} ${name}`, ns]),
  );
  return calls.map(({ ns, name }) => {
    const spans = nodesByNs.get(ns)!;
    const bars = spans.map(({ startMs, durationMs }) => ({ startMs, endMs: startMs + durationMs }));
    const { startMs, durationMs } = timeRangeOf(bars);
    const index = indexOf(ns);
    const isSelectable = Number.isInteger(index) && newest.get(`${index} ${name}`) === ns;
    const tone = outcomeTones[spans.at(-1)!.outcome] ?? "accent";
    return {
      kind: "agent",
      ns,
      label: name,
      tone,
      startMs,
      endMs: startMs + durationMs,
      bars,
      ...(isSelectable && { from: { name, index } }),
    };
  });
}

/** Such a call's namespace has the slot of the task before its own. The page offers a retry from that task instead. */
function isInsideTask(ns: string): boolean {
  return ns.includes(".id-");
}

function callRows({ steps }: RunPart): SubgraphRow[] {
  return steps
    .flatMap(({ spans }) => spans)
    .flatMap((span) => {
      const { kind, name, graph, outcome, startMs, durationMs, inputTokens, outputTokens } = span;
      // A turn's own tool calls are among its tasks.
      if (kind !== "model" && (kind !== "tool" || !span.ns)) return [];
      const times = { startMs, endMs: startMs + durationMs };
      const text = outcome === "ok" ? formatTokens(inputTokens, outputTokens) : labelTask({ status: outcome }, 0);
      const tone = outcomeTones[outcome] ?? (kind === "model" ? "violet" : "info");
      return {
        kind,
        label: name,
        note: graph,
        outcome: text && outcome === "ok" ? `Tokens: ${text}` : text,
        tone,
        ...times,
        bars: [times],
        span,
        ns: span.ns,
      };
    });
}

/** A segment's time in the queue, its hand-offs, and its failure if a retry has followed. */
function eventRows(part: RunPart, next: RunPart | undefined, nowMs: number): Row[] {
  const { run, steps } = part;
  const { startMs, endMs } = timesOf(part, nowMs);
  const workers = steps.flatMap(({ attempt }) => attempt ?? []);
  const handoffs = listHandoffs(run);
  const rows = handoffs.map(({ attempt, at }, index): Row => {
    const lastAttempt = handoffs[index + 1]?.attempt ?? Infinity;
    const successor = workers.find((worker) => worker.attempt > attempt && worker.attempt <= lastAttempt);
    const [{ label, ...times }] = handoffRows(run, attempt, attempt + 1, toMs(at), successor?.startMs) as [Row];
    const outcome =
      successor && `Continued on ${[workerLabel(successor), successor.region].filter(Boolean).join(", ")}`;
    return { ...times, kind: "handoff", label, outcome };
  });
  if (run.status === RunStatus.QUEUED) {
    const label = labelRun({ status: "queued", waiting: run.waiting }, nowMs);
    rows.push({ kind: "queue", label, tone: "neutral pulsing", startMs: rows.at(-1)?.endMs ?? startMs, endMs });
  } else if (
    workers[0] &&
    workers[0].attempt <= (handoffs[0]?.attempt ?? Infinity) &&
    workers[0].startMs - startMs >= minQueuedMs
  )
    rows.push({ kind: "queue", label: "Queued", tone: "neutral", startMs, endMs: workers[0].startMs });
  if (next && canRetry(run)) {
    const label = `${labelRun({ status: statusName(run.status) }, nowMs)}, and was retried`;
    rows.push({
      kind: "retry",
      label,
      outcome: part.failure,
      tone: "bad",
      startMs: endMs,
      endMs: Math.max(endMs, toMs(next.run.createdAt)),
    });
  }
  return rows;
}

export function countEntries({
  tasks,
  waits,
  hasEarlier,
}: Pick<WorkflowRecords, "tasks" | "waits" | "hasEarlier">): string {
  const counts = [formatCount(tasks.length, "task"), ...(waits.length > 0 ? [formatCount(waits.length, "wait")] : [])];
  return `${hasEarlier ? "the last " : ""}${counts.join(" and ")}`;
}
