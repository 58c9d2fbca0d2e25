/** Plain words for what a run, a task or a wait is doing. The console and the command line share them, so this imports only types. */
import type { RunWaitView } from "./run-tasks-api.ts";

/** Labels take plain strings, because protobuf messages have no unions and a newer server may send other values. */
interface LabelledWait extends Partial<Pick<RunWaitView, "signal" | "question" | "untilMs" | "discarded">> {
  readonly kind: string;
  /** Default: `waiting`. */
  readonly status?: string;
}

interface LabelledRun {
  readonly status: string;
  readonly waiting?:
    | { readonly reason: string; readonly signal?: string | undefined; readonly untilMs?: number | undefined }
    | undefined;
}

interface LabelledLine {
  readonly kind: string;
  readonly name: string;
  readonly value?: string | undefined;
  readonly place?: number | undefined;
}

const queueLabels: Readonly<Record<string, string>> = {
  thread: "Waiting for an earlier run on its thread",
  "no-worker": "Waiting for a worker",
  moving: "Moving to another version",
  version: "Waiting for code that can continue it",
  residency: "Waiting for a worker in its region",
  key: "Waiting for an earlier run of its key",
  limit: "Waiting for its limit",
  capacity: "Waiting for a free worker",
  consensus: "Waiting for a quorum",
  dispatch: "About to start",
};

const statusLabels: Readonly<Record<string, string>> = {
  interrupted: "Waiting for an answer",
  dead: "Failed after repeated crashes",
};

const handoffLabels: Readonly<Record<string, string>> = {
  lost: "Cut off by a crash",
  recovered: "Cut off by a crash",
  silent: "Cut off: the worker stopped responding",
  broken: "Cut off by an infrastructure failure",
  fenced: "Cut off: another worker took over",
  drained: "Handed off for a shutdown",
  refused: "Declined by a worker",
  moved: "Moved to another version",
};

/** Returns, for example, "Sleeping until 4 March, 09:00", "Waiting for the signal payment" or "Succeeded". */
export function labelRun({ status, waiting }: LabelledRun, nowMs: number): string {
  if (!waiting) return statusLabels[status] ?? capitalize(status);
  const { reason, ...wait } = waiting;
  return (
    queueLabels[reason] ??
    labelWait({ ...wait, kind: reason === "deadline" || reason === "answer" ? "question" : reason }, nowMs)
  );
}

/** Returns, for example, `Place 3 for the key "acme" of sync`. */
export function labelLine({ kind, name, value, place }: LabelledLine): string {
  const subject =
    kind === "key"
      ? `the key${value === undefined ? "" : ` "${value}"`} of ${name}`
      : `the ${kind === "throttle" ? "throttle of" : "limit"} ${name}${value === undefined ? "" : ` for "${value}"`}`;
  return place === undefined ? `Needs ${subject}` : `Place ${place} for ${subject}`;
}

/** Describes a wait in the present tense while it lasts, and in the past tense afterwards. */
export function labelWait(
  { kind, status = "waiting", signal, untilMs, discarded }: LabelledWait,
  nowMs: number,
): string {
  if (discarded) return `${labelWait({ kind, status, signal, untilMs }, nowMs)} (discarded)`;
  const time = untilMs === undefined ? "" : formatMoment(untilMs, nowMs);
  const until = time && ` until ${time}`;
  const isOpen = status === "waiting";
  if (kind === "sleep")
    return isOpen ? `Sleeping${until}` : status === "stopped" ? "Stopped sleeping" : `Slept${until}`;
  if (kind === "start") return isOpen ? `Delayed${until}` : `Was delayed${until}`;
  if (kind === "retry") return `Waiting to retry${until}`;
  if (kind === "child") return "Waiting for child runs";
  if (kind !== "signal" && kind !== "question") return `Waiting: ${kind}`;
  const awaited = kind === "question" ? "an answer" : signal === undefined ? "a signal" : `the signal ${signal}`;
  if (isOpen) return `Waiting for ${awaited}${until}`;
  if (status === "ended") return `Received ${awaited}`;
  if (status === "invalid") return `Discarded ${awaited}, which did not match its schema`;
  return `${status === "timed-out" ? "Timed out" : "Stopped"} waiting for ${awaited}`;
}

/** Describes the status of a task or of one of its attempts. */
export function labelTask(
  { status, discarded, retryAtMs }: { status: string; discarded?: boolean | undefined; retryAtMs?: number | undefined },
  nowMs: number,
): string {
  if (discarded) return "Discarded";
  if (retryAtMs !== undefined) return labelWait({ kind: "retry", untilMs: retryAtMs }, nowMs);
  return status === "interrupted" ? "Paused" : capitalize(status);
}

/** Says why an attempt of a run ended without ending the run. */
export function labelHandoff(reason: string): string {
  return handoffLabels[reason] ?? `Handed off: ${reason}`;
}

/** Whether a queued run has only passed to another coordinator, as after a command with `--store`. No worker has lost anything. */
export function isQueueTransfer(reason: string, workerId: string): boolean {
  return reason === "drained" && workerId === "";
}

/** Formats a local time: "14:05:09" today, "4 March, 14:05" on another day, and with the year if that differs too. */
export function formatMoment(atMs: number, nowMs: number): string {
  const [at, now] = [new Date(atMs), new Date(nowMs)];
  if (Number.isNaN(at.getTime())) return "the far future";
  if (at.toDateString() === now.toDateString()) return at.toLocaleTimeString("en-GB");
  const year = at.getFullYear() === now.getFullYear() ? undefined : "numeric";
  const day = at.toLocaleDateString("en-GB", { day: "numeric", month: "long", year });
  return `${day}, ${at.toLocaleTimeString("en-GB", { timeStyle: "short" })}`;
}

function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Whether a turn has made the task for a model call, a tool call or a callback. Its ID is then a JSON list and a number. */
export function isInternalTask({ id = "" }: { readonly id?: string | undefined }): boolean {
  return /^\[".*"\]\d+$/s.test(id);
}
