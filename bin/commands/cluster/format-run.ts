/** Formats runs, their events and their results for the terminal. */

import type { JoinFrame, RunResult, RunView } from "../../../src/run/api/runs-api.ts";
import { flattenCauses } from "../../../src/run/errors/serialize-error-cause.ts";
import { isObject } from "../../../src/run/request/field-validators.ts";
import { type RunAnswer, terminalStatuses } from "../../../src/run/run-record.ts";
import { formatAge, previewJson } from "../output.ts";

const maxQuestionChars = 2_000;

export function formatRun(run: RunView): string {
  const rows: [string, string | undefined][] = [
    ["run", run.runId],
    [
      "status",
      run.cancelRequested && !terminalStatuses.has(run.status) ? `${run.status}, to be cancelled` : formatStatus(run),
    ],
    ["waits for", run.waiting && `${run.waiting.reason}: ${run.waiting.message}`],
    ["submitted as", run.submittedRunId],
    ["child of", run.parentRunId],
    ["answered", run.answer && formatAnswer(run.answer)],
    ["continued by", run.nextRunId],
    ["graph", `${run.graph.name} ${run.graph.version}`],
    ["thread", run.threadId],
    ["accepted", new Date(run.createdAtMs).toISOString()],
    ["attempt", String(run.attempt)],
    ["worker", run.workerId],
    ["caller", run.caller],
    ["correlation id", run.correlationId],
    ["error", run.error && `${run.error.code}: ${run.error.message}`],
    ...run.history.map(({ attempt, worker, reason, atMs, nextVersion }): [string, string] => [
      `attempt ${attempt}`,
      `${reason} ${reason === "moved" ? `to version ${nextVersion}` : `on ${worker || "no worker"}`}, ${new Date(atMs).toISOString()}`,
    ]),
  ];
  const present = rows.filter((row): row is [string, string] => row[1] !== undefined && row[1] !== "");
  const width = Math.max(...present.map(([name]) => name.length));
  return [...present.map(([name, value]) => `${name.padEnd(width)}  ${value}`), ...formatCauses(run)].join("\n");
}

export function formatStatus({ status, superseded }: RunView): string {
  return superseded ? `${status} (${superseded})` : status;
}

export function formatRunRow(run: RunView): readonly string[] {
  return [
    run.runId,
    formatStatus(run),
    run.graph.name,
    run.threadId,
    formatAge(run.createdAtMs, Date.now()),
    run.waiting?.reason ?? "",
  ];
}

/** On a terminal, a run that asks a question ends with that question. Scripts that read a pipe also get the state. */
export function formatFrame(frame: JoinFrame, { isTerminal }: { readonly isTerminal: boolean }): string {
  if (frame.type === "end") return (isTerminal ? formatQuestions(frame) : undefined) ?? formatResult(frame);
  if (frame.kind === "gap") return "(earlier custom events may be missing)";
  const source = frame.ns === "" ? frame.node : `${frame.ns} ${frame.node}`;
  return frame.kind === "retract"
    ? `(attempt ${frame.attempt} was lost)`
    : `${source || frame.kind}  ${previewJson(frame.data)}`;
}

/** Formats a result without the state, and with room for a tool's arguments. Undefined unless the run asks something. */
export function formatQuestions(result: RunResult): string | undefined {
  if (result.interrupts.every(({ value }) => isWait(value))) return undefined;
  return formatResult({ ...result, output: null }, maxQuestionChars);
}

function isWait(value: unknown): boolean {
  return isObject(value) && ["start", "sleep", "signal", "children"].includes(value.type as string);
}

function formatResult({ run, output, interrupts }: RunResult, maxInterruptChars?: number): string {
  const interruptLines = interrupts.map(
    ({ id, value }) => `${isWait(value) ? "waits" : "asks"} ${id}: ${previewJson(value, maxInterruptChars)}`,
  );
  const answer = interrupts.some(({ value }) => !isWait(value))
    ? [`answer with: agentmatic runs resume ${run.threadId} '<json>'`]
    : [];
  const wake = interrupts.some(({ value }) => isWait(value))
    ? [`it continues when the wait ends; see: agentmatic runs watch ${run.runId} --follow`]
    : [];
  const error = run.error ? [`${run.error.code}: ${run.error.message}`, ...formatCauses(run)] : [];
  return [
    run.status,
    ...error,
    ...interruptLines,
    ...answer,
    ...wake,
    ...(output === null ? [] : [JSON.stringify(output, null, 2)]),
  ].join("\n");
}

function formatAnswer({ subject, user, caller, atMs }: RunAnswer): string {
  const name = [...new Set([user, subject ?? caller])].filter(Boolean).join(" via ");
  return `${new Date(atMs).toISOString()}${name ? ` by ${name}` : ""}`;
}

function formatCauses({ error }: RunView): string[] {
  return flattenCauses(error?.cause).map(({ name, message, stack }) => `Caused by ${stack ?? `${name}: ${message}`}`);
}
