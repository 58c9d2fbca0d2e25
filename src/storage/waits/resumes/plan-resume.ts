/** Decides whether a resume continues the thread's current run, and what its message says. */

import type { Ports } from "../../../ports.ts";
import { canRetry } from "../../../run/classify-run-end.ts";
import { buildRunSpec } from "../../../run/request/build-run-spec.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { isPausedElsewhere, isTerminal, noteOf, type RunRecord, type RunSpec } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import { pendingInterrupts } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";
import { threadBusy } from "../../checkpoint/store-errors.ts";
import { type ResumeOptions, resumeOptionNames, type StoredResume } from "../messages/stored-messages.ts";
import { readWaitingHead } from "../pending-waits.ts";
import { readCurrentRun } from "../thread-runs/read-current-run.ts";
import { recordApprover } from "./approver-documents.ts";
import { isHosted } from "./inherit-context.ts";
import { decodeSettings, inheritOptions } from "./inherit-options.ts";
import { closesQuestions, findQuestions, namesClosedQuestion } from "./open-questions.ts";
import { mayContinue, type Resume } from "./read-resume.ts";
import { cancelledError, staleAnswerError } from "./refused-answers.ts";

/** A resume, with the spec that a new record for it would have. That spec has the resume's ID, sender and residency rule. */
export interface ResumeRequest extends Resume {
  readonly request: BoundRequest;
  readonly spec: RunSpec;
}

export interface ResumeTarget {
  readonly run: RunRecord;
  /** The thread's current checkpoint, read no later than the run. */
  readonly head: StoredCheckpoint | undefined;
}

/**
 * Returns the run that the resume continues, or undefined if it needs a record of its own. Call it after the residency check.
 *
 * @throws `FailedPrecondition` if the resume answers work that was cancelled, and `ThreadBusy` with `whenBusy: "reject"`.
 */
export async function findResumeTarget(saver: Saver, resume: ResumeRequest): Promise<ResumeTarget | undefined> {
  const { spec, request, answer, redirects } = resume;
  const { threadId, fromCheckpointId } = spec;
  const head = await readWaitingHead(saver, threadId);
  if (fromCheckpointId !== undefined && fromCheckpointId !== head?.checkpoint.checkpointId) return undefined;
  const writer = head && (await saver.getRun(head.checkpoint.runId, { omitInput: true }));
  const run = writer?.spec.threadId === threadId && writer.state.pause ? writer : await readCurrentRun(saver, threadId);
  // The caller has repeated a request after an error that named its generated ID.
  if (run && noteOf(run.state).resumed?.id === spec.runId) return { run, head };
  if (request.mustBeOpen && namesClosedQuestion(head, request.mustBeOpen, spec.runId)) throw staleAnswerError();
  if (!run || run.state.status === "succeeded" || !mayContinue(run.spec, spec, resume)) return undefined;
  // The pause is in a worker's private memory store, which gets the resume with the dispatch of a new record.
  if (isPausedElsewhere(run.state)) return undefined;
  const { whenBusy } = request;
  if (!isTerminal(run.state.status)) {
    // Like new input, these do not depend on whether the run pauses again.
    if (whenBusy === "interrupt" || whenBusy === "rollback" || (redirects && !answer)) return undefined;
    if (whenBusy === "reject") throw threadBusy(threadId, run.spec.runId);
  }
  if (closesQuestions(run) && (answer || run.state.pause || (!redirects && wasCancelledAtBreakpoint(run, head))))
    throw cancelledError(run.spec.runId);
  return { run, head };
}

/** At a breakpoint, continuing is the answer, so a cancellation must rule it out. A retry is still possible. */
function wasCancelledAtBreakpoint({ state }: RunRecord, head: StoredCheckpoint | undefined): boolean {
  const { cancelledAtPause = 0, reopened } = noteOf(state);
  return cancelledAtPause >= (reopened?.attempt ?? 1) && head !== undefined && pendingInterrupts(head).length === 0;
}

/** Returns the IDs of the interrupts that an answer must find open. Throws `FailedPrecondition` if it is too late for them. */
export function bindToQuestions({ answer, request }: ResumeRequest, { run, head }: ResumeTarget): string[] | undefined {
  const questions = answer && findQuestions(head, answer.values ?? answer.value);
  if (questions?.length !== 0) return questions;
  // As in LangGraph, a caller may deliberately queue an answer behind the input that is going to ask for it.
  const isAhead = request.whenBusy === "enqueue" && (run.spec.kind === "input" || !run.active) && !run.state.woken;
  if (isTerminal(run.state.status) || isAhead) return undefined;
  throw staleAnswerError();
}

/**
 * Whether the answer is refused at once if another one to its questions is waiting. Otherwise it waits too, in case the first is refused.
 * LangGraph.js gives all interrupts of a task one ID, so a waiting answer could reach the next question.
 */
export function excludesRivals({ answer, request }: ResumeRequest, { spec }: RunRecord): boolean {
  return (answer?.kind === "byId" && request.runId === undefined) || isHosted(decodeSettings(spec).context);
}

/** Returns the key that all answers to these questions have until the run pauses again, so that the store keeps only the first. */
export function questionKey({ spec, state }: RunRecord, questions: readonly string[]): string {
  const pausedAfter = isTerminal(state.status) ? state.attempt : (state.woken?.attempt ?? 1) - 1;
  return hashJson([spec.runId, pausedAfter, questions.toSorted()], 32);
}

/** Builds the resume's message, and stores the approver that it refers to. */
export async function buildStoredResume(
  saver: Saver,
  resume: ResumeRequest,
  { run, head }: ResumeTarget,
  binding: Pick<StoredResume, "questions" | "checkpointId" | "sentAtMs" | "isQueued">,
  ports: Ports,
): Promise<StoredResume> {
  const { spec, request, redirects } = resume;
  const { status, outcome, pause } = run.state;
  // At a breakpoint, continuing is the answer.
  const isAnswer = resume.answer ?? (pause && !redirects && head && pendingInterrupts(head).length === 0);
  const sender = { ...spec, ...(request.subject && { subject: request.subject }) };
  const answer = isAnswer && (await recordApprover(saver, sender, run.spec, ports.ids));
  const options = changedOptions(run, request, ports);
  return {
    type: "resume",
    id: spec.runId,
    runId: run.spec.runId,
    kind: spec.kind === "input" ? "input" : "resume",
    input: spec.input,
    ...binding,
    ...(spec.trace && { trace: spec.trace }),
    ...(options && { options }),
    ...(answer && { answer }),
    ...(canRetry(status) && { ending: { status, outcome } as NonNullable<StoredResume["ending"]> }),
  };
}

/** Returns all options that the run has after this resume, unless they stay the same. */
function changedOptions({ spec, state }: RunRecord, request: BoundRequest, ports: Ports): ResumeOptions | undefined {
  const inherited = inheritOptions(spec, canRetry(state.status) ? "continue" : "answer", request);
  const next = buildRunSpec({ ...request, ...inherited, runId: spec.runId, input: new Uint8Array() }, ports);
  const isSame = (name: keyof ResumeOptions) => String(next[name]) === String(spec[name]);
  if (resumeOptionNames.every(isSame)) return undefined;
  const set = resumeOptionNames.filter((name) => next[name] !== undefined);
  return Object.fromEntries(set.map((name) => [name, next[name]])) as unknown as ResumeOptions;
}
