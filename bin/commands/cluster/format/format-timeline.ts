/** Formats a workflow's input, and a page of its tasks, waits and crashes as one table. */

import { isQueueTransfer, labelHandoff, labelTask, labelWait } from "../../../../src/run/api/run-labels.ts";
import type { RunTaskView, RunWaitView, TasksPage } from "../../../../src/run/api/run-tasks-api.ts";
import type { AttemptRecord } from "../../../../src/run/run-record.ts";
import { formatTable, previewJson } from "../../output.ts";
import { formatHandoff } from "./format-run.ts";

const columns = ["TASK", "ID", "STATUS", "ATTEMPTS", "DURATION", "RESULT"];
const maxInputChars = 500;
const maxIdChars = 40;
const maxErrorChars = 200;

interface Entry {
  readonly startMs: number;
  readonly rows: readonly (readonly string[])[];
}

interface Paging {
  /** Whether a page has come before this one. */
  readonly isContinued: boolean;
  /** Whether the pages go backward in time. */
  readonly fromEnd: boolean | undefined;
}

/** Returns the blocks to print below the run. */
export function formatTimeline(page: TasksPage, handoffs: readonly AttemptRecord[], paging: Paging): string[] {
  const { input, tasks, waits = [], running, next } = page;
  const nowMs = Date.now();
  const entries = [
    ...tasks.map((task) => describeTask(task, nowMs)),
    ...waits.map((wait) => describeWait(wait, nowMs)),
  ];
  const times = entries.map(({ startMs }) => startMs);
  const [hasPrevious, hasNext] = [paging.isContinued, next !== undefined];
  const [hasEarlier, hasLater] = paging.fromEnd ? [hasNext, hasPrevious] : [hasPrevious, hasNext];
  for (const handoff of handoffs.filter(({ reason, worker }) => !isQueueTransfer(reason, worker))) {
    const isOnOtherPage =
      (hasEarlier && handoff.atMs < Math.min(...times)) || (hasLater && handoff.atMs > Math.max(...times));
    if (times.length > 0 && !isOnOtherPage) entries.push(describeHandoff(handoff));
  }
  const toTable = (listed: readonly Entry[]) =>
    formatTable(
      columns,
      listed.toSorted((a, b) => a.startMs - b.startMs).flatMap(({ rows }) => rows),
    );
  const blocks: string[] = [];
  if (input !== undefined) blocks.push(`input  ${previewJson(input, maxInputChars)}`);
  if (entries.length > 0) blocks.push(toTable(entries));
  if (next !== undefined) blocks.push(paging.fromEnd ? `earlier: --latest --after ${next}` : `more: --after ${next}`);
  if (running.length > 0)
    blocks.push(`running, on later pages:\n${toTable(running.map((task) => describeTask(task, nowMs)))}`);
  return blocks;
}

function describeTask(task: RunTaskView, nowMs: number): Entry {
  const { name, id = "-", round, attempts, durationMs, result, error, history = [] } = task;
  const startMs = history[0]?.startMs ?? task.startMs;
  const row = [
    round === undefined ? name : `${name} (round ${round})`,
    shorten(id, maxIdChars),
    toCell(labelTask(task, nowMs)),
    String(attempts),
    formatDuration(durationMs),
    error === undefined ? previewJson(result) : shorten(error, maxErrorChars),
  ];
  const attemptRows = history.map((attempt) => [
    `  attempt ${attempt.number}`,
    "",
    toCell(labelTask(attempt, nowMs)),
    "",
    formatDuration(attempt.durationMs),
    shorten(attempt.error ?? "", maxErrorChars),
  ]);
  return { startMs, rows: [row, ...attemptRows] };
}

function describeWait(wait: RunWaitView, nowMs: number): Entry {
  const { startMs, durationMs, question, result } = wait;
  const content = [question, previewJson(result)].filter(Boolean).join(" → ");
  return { startMs, rows: [["-", "-", toCell(labelWait(wait, nowMs)), "", formatDuration(durationMs), content]] };
}

function describeHandoff(handoff: AttemptRecord): Entry {
  const row = ["-", "-", toCell(labelHandoff(handoff.reason)), "", "", formatHandoff(handoff)];
  return { startMs: handoff.atMs, rows: [row] };
}

/** Statuses are in lower case in every table. */
function toCell(label: string): string {
  return label.charAt(0).toLowerCase() + label.slice(1);
}

export function shorten(text: string, maxChars: number): string {
  return text.length > maxChars ? `${text.slice(0, maxChars)}…` : text;
}

export function formatDuration(ms: number): string {
  if (ms < 1_000) return `${Math.round(ms)} ms`;
  if (ms < 120_000) return `${(ms / 1_000).toFixed(1)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} d`;
}
