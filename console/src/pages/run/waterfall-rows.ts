/** Merges a run's record and its timeline into the rows of the waterfall. */
import {
  isUnfinished,
  type Run,
  RunStatus,
  type TimelineAttempt,
  type TimelineStep,
  toMs,
} from "../../api/messages.ts";
import { shortId } from "../../format.ts";

export interface WaterfallRow {
  /** A span's kind, or `queue`, `attempt`, `handoff` or `wait`. */
  readonly kind: string;
  readonly label: string;
  readonly note?: string;
  readonly tone: string;
  readonly startMs: number;
  readonly endMs: number;
  readonly step?: TimelineStep;
}

interface Attempt {
  readonly worker: TimelineAttempt | undefined;
  readonly steps: TimelineStep[];
}

const outcomeTones: Readonly<Record<string, string>> = { failed: "bad", interrupted: "warn" };
const kindTones: Readonly<Record<string, string>> = { model: "violet", tool: "info" };
const handoffReasons: Readonly<Record<string, string>> = {
  lost: "worker lost",
  silent: "worker silent",
  drained: "worker drained",
};

/** Lists the runs of a chain in order, with a row for each pause between them. */
export function toChainRows(
  chain: readonly { run: Run; steps: readonly TimelineStep[] }[],
  nowMs: number,
): WaterfallRow[] {
  return chain.flatMap(({ run, steps }, index) => {
    const rows = toWaterfallRows(run, steps, nowMs);
    const next = chain[index + 1]?.run;
    if (!next) return rows;
    const label = run.status === RunStatus.INTERRUPTED ? "Waiting" : "Stopped";
    const startMs = steps.at(-1)?.atMs ?? toMs(run.createdAt);
    return [...rows, { kind: "queue", label, tone: "warn", startMs, endMs: Math.max(startMs, toMs(next.createdAt)) }];
  });
}

export function toWaterfallRows(run: Run, steps: readonly TimelineStep[], nowMs: number): WaterfallRow[] {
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
    const lost = uncommittedRows(run, lastAttempt, own.at(-1)!);
    endMs = lost[0]?.endMs ?? own.at(-1)!.atMs;
    if (worker)
      groups.push([
        { kind: "attempt", label: workerLabel(worker), note: worker.region, tone: "accent", startMs, endMs },
      ]);
    const rows = own.flatMap((step, index) => stepRows(step, own[index - 1]?.atMs ?? startMs));
    groups.push(
      rows.sort((a, b) => a.startMs - b.startMs || b.endMs - a.endMs),
      lost,
    );
  }
  const lateHandoffs = handoffRows(run, lastAttempt, Infinity, endMs);
  return [
    ...groups.flat(),
    ...lateHandoffs,
    ...openRows(run, steps.at(-1), lateHandoffs.at(-1)?.endMs ?? endMs, nowMs),
  ];
}

export function workerLabel({ workerName, workerId }: TimelineAttempt): string {
  return workerName || shortId(workerId);
}

function groupByAttempt(steps: readonly TimelineStep[]): Attempt[] {
  const attempts: Attempt[] = [];
  for (const step of steps) {
    if (step.attempt || attempts.length === 0) attempts.push({ worker: step.attempt, steps: [] });
    attempts.at(-1)!.steps.push(step);
  }
  return attempts;
}

/** The nodes that were running from an attempt's last commit until the coordinator noticed its loss. */
function uncommittedRows(run: Run, attempt: number, { next, atMs: startMs }: TimelineStep): WaterfallRow[] {
  const handoff = run.history.find((past) => past.attempt === attempt && past.reason !== "drained");
  if (!handoff) return [];
  return next.map((label) => ({
    kind: "node",
    label,
    note: "step not committed",
    tone: "neutral",
    startMs,
    endMs: toMs(handoff.at),
  }));
}

/** The hand-offs of attempts `from` up to `to`. Each covers the time to find another worker. */
function handoffRows(run: Run, from: number, to: number, startMs: number, resumedMs?: number): WaterfallRow[] {
  const handoffs = run.history.filter(({ attempt }) => attempt >= from && attempt < to);
  return handoffs.map(({ reason, at }, index) => ({
    kind: "handoff",
    label: "Hand-off",
    note: handoffReasons[reason] ?? reason,
    tone: "warn",
    startMs: index === 0 ? startMs : toMs(handoffs[index - 1]!.at),
    endMs: index === handoffs.length - 1 ? (resumedMs ?? toMs(at)) : toMs(at),
  }));
}

function stepRows(step: TimelineStep, previousMs: number): WaterfallRow[] {
  const spans = step.spans.map(
    ({ kind, name, outcome, startMs, durationMs, inputTokens, outputTokens }): WaterfallRow => {
      const tokens = inputTokens + outputTokens;
      const usage = tokens > 0 ? `${tokens.toLocaleString()} tokens` : "";
      const tone = outcomeTones[outcome] ?? kindTones[kind] ?? "good";
      const text =
        kind === "try"
          ? { label: "Failed try", note: name }
          : { label: name, note: outcome === "ok" ? usage : outcome };
      return { kind, ...text, tone, startMs, endMs: startMs + durationMs, step };
    },
  );
  // Nodes go first, so that they stay above the calls that start in the same millisecond.
  const { nodes, calls = [] } = Object.groupBy(spans, ({ kind }) => (kind === "node" ? "nodes" : "calls"));
  if (nodes) return [...nodes, ...calls];
  // LangGraph.js graphs and older workers record no node spans, so their nodes get the time between two checkpoints.
  const [names, tone] = step.checkpointId ? [step.nodes, "good"] : [step.next, "warn"];
  return [
    ...names.map((label) => ({ kind: "node", label, tone, startMs: previousMs, endMs: step.atMs, step })),
    ...calls,
  ];
}

/** The activity in progress. */
function openRows(run: Run, last: TimelineStep | undefined, startMs: number, nowMs: number): WaterfallRow[] {
  const times = { startMs, endMs: Math.max(startMs, nowMs) };
  if (run.status === RunStatus.RUNNING)
    return (last?.next ?? []).map((label) => ({
      kind: "node",
      label,
      note: "running",
      tone: "info pulsing",
      ...times,
    }));
  const note = run.waiting?.reason;
  if (isUnfinished(run)) return [{ kind: "queue", label: "Queued", note, tone: "neutral pulsing", ...times }];
  return note ? [{ kind: "wait", label: "Waiting", note, tone: "warn pulsing", ...times }] : [];
}
