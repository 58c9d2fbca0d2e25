/** Formats runs, their events and their results for the terminal. */

import { describeUnhandledSignals } from "../../../../src/run/api/describe-unhandled-signals.ts";
import { isQueueTransfer, labelLine, labelRun } from "../../../../src/run/api/run-labels.ts";
import type { JoinFrame, RunResult, RunView } from "../../../../src/run/api/runs-api.ts";
import { flattenCauses, stackFrames } from "../../../../src/run/errors/serialize-error-cause.ts";
import { isObject } from "../../../../src/run/request/field-validators.ts";
import { type AttemptRecord, type RunAnswer, terminalStatuses } from "../../../../src/run/run-record.ts";
import { formatAge, joinLines, previewJson, quoteArgument } from "../../output.ts";

const maxQuestionChars = 2_000;
const maxOutputChars = 2_000;

/** Says what a run is doing, and how to move it on. `storeFlag` ends the commands that are suggested. */
export function formatPresent(
  run: RunView,
  result: Pick<RunResult, "output" | "interrupts"> | undefined,
  storeFlag: string,
): string {
  const { threadId, waiting, error } = run;
  const suggest = (verb: string, command: string, ...args: string[]) =>
    `${verb} with: agentmatic runs ${command} ${args.map(quoteArgument).join(" ")}${storeFlag}`;
  const questions = result?.interrupts.filter(({ value }) => !isWait(value)) ?? [];
  const answer = questions.length > 1 ? '{"<id>": <json>}' : "<json>";
  const output = result?.output ?? null;
  const task = error?.details?.task;
  const lines = [
    labelRun(run, Date.now()) + (task === undefined ? "" : ` in the task "${task}"`),
    waiting && waiting.reason !== "answer" && `reason  ${waiting.reason}: ${waiting.message}`,
    waiting?.line &&
      `line    ${labelLine(waiting.line)}${waiting.line.runAhead ? `, after ${waiting.line.runAhead}` : ""}`,
    waiting?.input !== undefined && `input   ${previewJson(waiting.input, maxOutputChars)}`,
    ...(waiting?.blockedBy ?? []).map(({ runId, reason }) => `behind  ${runId} (${reason})`),
    run.rejection && `the last answer was rejected: ${run.rejection.message}`,
    ...questions.map(({ id, value }) => `asks ${id}: ${previewJson(value, maxQuestionChars)}`),
    questions.length > 0 && suggest("answer", "resume", threadId, answer),
    waiting?.signal !== undefined && suggest("send it", "signal", threadId, waiting.signal, "<json>"),
    error && `${error.code}: ${error.message}`,
    ...formatCauses(run),
    error && !run.superseded && suggest("preview a retry", "retry --dry-run", run.runId),
    run.unhandledSignals && describeUnhandledSignals(run.unhandledSignals),
    output !== null && `output  ${previewJson(output, maxOutputChars)}`,
  ];
  return joinLines(lines);
}

export function formatRun(run: RunView): string {
  const rows: [string, string | undefined][] = [
    ["run", run.runId],
    [
      "status",
      run.cancelRequested && !terminalStatuses.has(run.status) ? `${run.status}, to be cancelled` : formatStatus(run),
    ],
    ["replaced by", run.replacedBy],
    ["child of", run.parentRunId],
    ["started by", run.submittedBy],
    ["answered", run.answer && formatAnswer(run.answer)],
    ["graph", `${run.graph.name} ${run.graph.version}`],
    ["thread", run.threadId],
    ["accepted", new Date(run.createdAtMs).toISOString()],
    ["attempt", String(run.attempt)],
    ["worker", run.workerId],
    ["tenant", run.tenant],
    ["caller", run.caller],
    ["correlation id", run.correlationId],
    ...run.history.map((handoff): [string, string] => [`attempt ${handoff.attempt}`, formatHandoff(handoff)]),
  ];
  const present = rows.filter((row): row is [string, string] => row[1] !== undefined && row[1] !== "");
  const width = Math.max(...present.map(([name]) => name.length));
  return joinLines(present.map(([name, value]) => `${name.padEnd(width)}  ${value}`));
}

export function formatHandoff({ worker, reason, atMs, nextVersion }: AttemptRecord): string {
  const where = reason === "moved" ? `to version ${nextVersion}` : `on ${worker || "no worker"}`;
  const event = isQueueTransfer(reason, worker) ? "passed on while queued" : `${reason} ${where}`;
  return `${event}, ${new Date(atMs).toISOString()}`;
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
    : joinLines([`${source || frame.kind}  ${previewJson(frame.data)}`]);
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
    ? [`answer with: agentmatic runs resume ${quoteArgument(run.threadId)} '<json>'`]
    : [];
  const error = run.error ? [`${run.error.code}: ${run.error.message}`, ...formatCauses(run)] : [];
  const outputLines = output === null ? [] : JSON.stringify(output, null, 2).split("\n");
  return joinLines([run.status, ...error, ...interruptLines, ...answer, ...outputLines]);
}

function formatAnswer({ subject, user, caller, atMs }: RunAnswer): string {
  const name = [...new Set([user, subject ?? caller])].filter(Boolean).join(" via ");
  return `${new Date(atMs).toISOString()}${name ? ` by ${name}` : ""}`;
}

function formatCauses({ error }: RunView): string[] {
  return flattenCauses(error?.cause).flatMap((cause) => {
    // The stack starts with the error's class, which may differ from its name.
    const [, name = cause.name] = /^([\w$]+): /.exec(cause.stack ?? "") ?? [];
    return [`Caused by ${name}: ${cause.message}`, ...stackFrames(cause).map((frame) => `    at ${frame}`)];
  });
}
