/** Merges a run's record and its timeline into the rows of the waterfall. */
import { isQueueTransfer, labelHandoff, labelRun, labelTask } from "../../../../src/run/api/run-labels.ts";
import {
  isUnfinished,
  type Run,
  RunStatus,
  type RunTask,
  statusName,
  type TimelineAttempt,
  type TimelineSpan,
  type TimelineStep,
  toMs,
} from "../../api/messages.ts";
import { nestRows, type WaterfallRow } from "./nest-rows.ts";
import { findSubgraphCalls } from "./subgraph-calls.ts";
import type { RunPart } from "./use-timeline.ts";

interface Attempt {
  readonly worker: TimelineAttempt | undefined;
  readonly steps: TimelineStep[];
}

export const outcomeTones: Readonly<Record<string, string>> = { failed: "bad", interrupted: "warn" };
const kindTones: Readonly<Record<string, string>> = { model: "violet", tool: "info" };

export const taskTones: Readonly<Record<string, string>> = {
  ...outcomeTones,
  succeeded: "good",
  running: "info pulsing",
};

/** Gives each task to the segment in which it started. */
export function assignTasks(parts: readonly RunPart[], tasks: readonly RunTask[]): RunPart[] {
  const byPart = Map.groupBy(
    tasks,
    ({ startMs }) => parts.findLast(({ run }) => toMs(run.createdAt) <= startMs) ?? parts[0],
  );
  return parts.map((part) => ({ ...part, tasks: byPart.get(part) }));
}

/** Lists the segments of a run in order, with a row for each pause between them. */
export function toRunRows(parts: readonly RunPart[], nowMs: number): WaterfallRow[] {
  return parts.flatMap(({ run, steps, endedAtMs, tasks = [] }, index) => {
    const rows = insertTasks(toWaterfallRows(run, steps, isUnfinished(run) ? nowMs : endedAtMs), tasks);
    const next = parts[index + 1]?.run;
    const isPaused = run.status === RunStatus.INTERRUPTED;
    if (!next && !(isPaused && run.waiting)) return rows;
    const label = next
      ? isPaused
        ? "Waiting"
        : "Stopped"
      : labelRun({ status: "interrupted", waiting: run.waiting }, nowMs);
    const startMs = endedAtMs ?? steps.at(-1)?.atMs ?? toMs(run.createdAt);
    const endMs = Math.max(startMs, next ? toMs(next.createdAt) : nowMs);
    return [...rows, { kind: "wait", label, tone: next ? "warn" : "warn pulsing", startMs, endMs }];
  });
}

/** `untilMs` is the time up to which the run went on after its last step. */
function toWaterfallRows(run: Run, steps: readonly TimelineStep[], untilMs: number | undefined): WaterfallRow[] {
  const groups: WaterfallRow[][] = [];
  let endMs = toMs(run.createdAt);
  let lastAttempt = 0;
  for (const { worker, steps: own } of groupByAttempt(steps)) {
    const startMs = worker?.startMs ?? own[0]!.atMs;
    const gap = handoffRows(run, lastAttempt, worker?.attempt ?? 0, endMs, startMs);
    groups.push(
      gap.length > 0 ? gap : [{ kind: "queue", label: "Queued", tone: "neutral", startMs: endMs, endMs: startMs }],
    );
    lastAttempt = worker?.attempt ?? 0;
    const handoff = run.history.find(({ attempt }) => attempt === lastAttempt);
    const lostAtMs = handoff?.reason === "drained" ? 0 : toMs(handoff?.at);
    const stoppedAtMs = !handoff && own.at(-1) === steps.at(-1) ? untilMs : lostAtMs;
    endMs = Math.max(own.at(-1)!.atMs, stoppedAtMs ?? 0);
    if (worker)
      groups.push([
        { kind: "attempt", label: workerLabel(worker), note: worker.region, tone: "accent", startMs, endMs },
      ]);
    const rows = stepRows(own, startMs);
    const look = handoff ? { note: "step not committed", tone: "neutral" } : unfinishedLook(run);
    const unfinished = stoppedAtMs ? unfinishedRows(own, rows, { ...look, endMs }) : [];
    groups.push(nestRows([...rows, ...unfinished], findSubgraphCalls(own)));
  }
  const lateHandoffs = handoffRows(run, lastAttempt, Infinity, endMs);
  const rows = [...groups.flat(), ...lateHandoffs];
  const startMs = lateHandoffs.at(-1)?.endMs ?? endMs;
  if (untilMs === undefined || (steps.length > 0 && lateHandoffs.length === 0)) return rows;
  const label = run.status === RunStatus.QUEUED || !run.workerId ? "Queued" : "Next step";
  return [...rows, { kind: "queue", label, ...unfinishedLook(run), startMs, endMs: Math.max(startMs, untilMs) }];
}

/** Puts each task below the last row of its graph that started before it. */
function insertTasks(rows: readonly WaterfallRow[], tasks: readonly RunTask[]): WaterfallRow[] {
  const merged = [...rows];
  for (const { name, id, status, startMs, durationMs, ns = "" } of tasks) {
    const isOwn = (row: WaterfallRow) => (row.ns ?? "") === ns;
    const before = merged.findLastIndex((row) => (isOwn(row) || ns === "") && row.startMs <= startMs);
    const at = before < 0 ? merged.length : before + 1;
    const caller = merged.slice(0, at).findLast((row) => row.kind === "node" && isOwn(row));
    const look = {
      label: name,
      note: status === "succeeded" ? id : labelTask({ status }, 0),
      tone: taskTones[status] ?? "neutral",
    };
    const depth = caller?.depth ?? 0;
    merged.splice(at, 0, { kind: "task", ...look, startMs, endMs: startMs + durationMs, ns, depth });
  }
  return merged;
}

export function workerLabel({ workerName, workerId }: Pick<TimelineAttempt, "workerName" | "workerId">): string {
  return workerName || `Worker ${workerId.slice(-6)}`;
}

function groupByAttempt(steps: readonly TimelineStep[]): Attempt[] {
  const attempts: Attempt[] = [];
  for (const step of steps) {
    if (step.attempt || attempts.length === 0) attempts.push({ worker: step.attempt, steps: [] });
    attempts.at(-1)!.steps.push(step);
  }
  return attempts;
}

/** The nodes that an attempt had scheduled, in any subgraph, and that have no row yet. */
function unfinishedRows(
  steps: readonly TimelineStep[],
  rows: readonly WaterfallRow[],
  look: Pick<WaterfallRow, "note" | "tone" | "endMs">,
): WaterfallRow[] {
  const latest = new Map(steps.filter(({ checkpointId }) => checkpointId).map((step) => [step.ns, step]));
  const rootMs = latest.get("")?.atMs ?? 0;
  const recent = rows.filter(({ kind, startMs }) => kind === "node" && startMs >= rootMs);
  return [...latest.values()]
    .filter(({ atMs }) => atMs >= rootMs)
    .flatMap(({ ns, next, atMs }) =>
      next
        .filter((label) => !recent.some((row) => row.ns === ns && row.label === label && row.startMs >= atMs))
        .map((label) => ({ kind: "node", label, ns, startMs: atMs, ...look })),
    );
}

function unfinishedLook({ status, waiting }: Run): Pick<WaterfallRow, "note" | "tone"> {
  if (status === RunStatus.QUEUED)
    return { note: waiting && labelRun({ status: "queued", waiting }, 0), tone: "neutral pulsing" };
  if (status === RunStatus.RUNNING) return { note: "running", tone: "info pulsing" };
  return { note: status === RunStatus.CANCELLED ? statusName(status) : "not finished", tone: "neutral" };
}

export function listHandoffs({ history }: Run): Run["history"] {
  return history.filter(({ reason, workerId }) => !isQueueTransfer(reason, workerId));
}

/** The hand-offs of attempts `from` up to `to`. Each covers the time to find another worker. */
export function handoffRows(run: Run, from: number, to: number, startMs: number, resumedMs?: number): WaterfallRow[] {
  const handoffs = listHandoffs(run).filter(({ attempt }) => attempt >= from && attempt < to);
  return handoffs.map(({ reason, at }, index) => ({
    kind: "handoff",
    label: labelHandoff(reason),
    tone: "warn",
    startMs: index === 0 ? startMs : toMs(handoffs[index - 1]!.at),
    endMs: index === handoffs.length - 1 ? (resumedMs ?? toMs(at)) : toMs(at),
  }));
}

function stepRows(steps: readonly TimelineStep[], startMs: number): WaterfallRow[] {
  // A span is stored with the next commit of any subgraph, but its result is in the next checkpoint of its own.
  const following = new Map<string, TimelineStep>();
  const spans = steps.toReversed().map((step) => {
    following.set(step.ns, step);
    return step.spans.map((span) => spanRow(span, following.get(span.ns ?? "") ?? step));
  });
  const { nodes = [], calls = [] } = Object.groupBy(spans.reverse().flat(), ({ kind }) =>
    kind === "node" ? "nodes" : "calls",
  );
  // LangGraph.js graphs and older workers record no node spans, so their nodes get the time between two checkpoints.
  const timed = new Set(nodes.map(({ ns }) => ns));
  const estimated = [...Map.groupBy(steps, ({ ns }) => ns)]
    .filter(([ns]) => !timed.has(ns))
    .flatMap(([ns, own]) =>
      own.flatMap((step, index) => {
        const [names, tone] = step.checkpointId ? [step.nodes, "good"] : [step.next, "warn"];
        const times = { startMs: own[index - 1]?.atMs ?? startMs, endMs: step.atMs };
        return names.map((label) => ({ kind: "node", label, tone, ...times, step, ns }));
      }),
    );
  // Nodes go first, so that they stay above the calls that start in the same millisecond.
  return [...nodes, ...estimated, ...calls];
}

function spanRow(span: TimelineSpan, step: TimelineStep): WaterfallRow {
  const { kind, name, outcome, startMs, durationMs, inputTokens, outputTokens, ns = "" } = span;
  const tokens = inputTokens + outputTokens;
  const usage = tokens > 0 ? `${tokens.toLocaleString()} tokens` : "";
  const tone = outcomeTones[outcome] ?? kindTones[kind] ?? "good";
  const text =
    kind === "try"
      ? { label: "Failed try", note: name }
      : { label: name, note: outcome === "ok" ? usage : outcome === "failed" ? outcome : "paused" };
  return { kind, ...text, tone, startMs, endMs: startMs + durationMs, step, span, ns };
}
