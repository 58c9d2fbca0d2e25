/**
 * Splits runs into the ones that LangGraph's clients expect: the submission and each resume is a run of its own. LangGraph has no
 * durable waits, so such a run includes the wake-ups and retries that follow it, and is running while it waits.
 */

import type { ErrorValue } from "../../../errors.ts";
import type { RunView } from "../../../run/api/runs-api.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { redactedErrorValue } from "../../../run/residency/cross-zone/redacted-runs-api.ts";
import type { RunStatus } from "../../../run/run-record.ts";
import type { PastResume } from "../../../storage/waits/resumes/resume-history.ts";
import { toSafeError } from "../../../util/safe-error.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { isQuestion } from "./is-question.ts";

/** Its `runId`, status, time and metadata are those of one request. */
export interface ClientRun extends RunView {
  /** Set for a resume. */
  readonly resume?: PastResume;
  /** The resume that has taken over. This request keeps the status that it had then. */
  readonly successor?: PastResume;
}

type RunRef = Pick<ClientRun, "runId" | "resume">;

const statusOfStage: Readonly<Partial<Record<PastResume["stage"], RunStatus>>> = {
  waiting: "queued",
  queued: "queued",
  refused: "failed",
  withdrawn: "cancelled",
};

/** Returns the ID under which the runs API knows the run. */
export function recordIdOf({ runId, resume }: RunRef): string {
  return resume?.runId ?? runId;
}

/** Whether the request is the one that its run is working on, or has worked on last. */
export function isCurrentRequest({ resume, successor }: Pick<ClientRun, "resume" | "successor">): boolean {
  return !successor && (!resume || hasBegun(resume));
}

export async function readClientRun(call: ApiCall, id: string): Promise<ClientRun | undefined> {
  const record = await call.runs.get(id).catch(ignoreNotFound);
  if (!record) return undefined;
  const splitter = new RunSplitter(call);
  for await (const resume of call.resumesOf(record.threadId).list(record.createdAtMs)) {
    if (resume.id === id) return await splitter.viewResume(resume);
    splitter.pass(resume);
  }
  return record.runId === id ? await splitter.viewSubmission(record, true) : undefined;
}

/** Yields one run's requests, newest first. */
export function splitRun(call: ApiCall, record: RunView): AsyncGenerator<ClientRun, void> {
  const resumes = call.resumesOf(record.threadId).list(record.createdAtMs);
  return splitRuns(call, [record].values(), resumes);
}

/** Takes a thread's runs and their resumes, and yields their requests. All three are ordered newest first. */
export async function* splitRuns(
  call: ApiCall,
  records: Iterator<RunView> | AsyncIterator<RunView>,
  resumes: AsyncIterator<PastResume>,
): AsyncGenerator<ClientRun, void> {
  const splitter = new RunSplitter(call);
  let [record, resume] = await Promise.all([records.next(), resumes.next()]);
  while (!record.done) {
    const { runId, createdAtMs } = record.value;
    const isResumeNext = !resume.done && (resume.value.runId === runId || resume.value.sentAtMs > createdAtMs);
    const run = await (isResumeNext ? splitter.viewResume(resume.value) : splitter.viewSubmission(record.value));
    if (run) yield run;
    if (isResumeNext) resume = await resumes.next();
    else record = await records.next();
  }
}

/** Must see the resumes of a run from the newest to the oldest, and its submission last. It returns no view of a deleted request. */
class RunSplitter {
  readonly #call: ApiCall;
  /** By run ID, the oldest resume so far that has begun. */
  readonly #successors: Map<string, PastResume> = new Map();
  readonly #records: Map<string, RunView | undefined> = new Map();

  constructor(call: ApiCall) {
    this.#call = call;
  }

  pass(resume: PastResume): void {
    if (hasBegun(resume)) this.#successors.set(resume.runId, resume);
  }

  async viewResume(resume: PastResume): Promise<ClientRun | undefined> {
    const { id, runId, sentAtMs, stage, error } = resume;
    const successor = hasBegun(resume) ? this.#successors.get(runId) : undefined;
    this.pass(resume);
    if (resume.isDeleted) return undefined;
    // A view from before the resume was read could still show the pause that it has ended.
    if (!this.#records.has(runId)) this.#records.set(runId, await this.#call.runs.get(runId).catch(ignoreNotFound));
    const record = this.#records.get(runId);
    if (!record) return undefined;
    const status = statusOfStage[stage];
    const view = successor
      ? endedBefore(record, successor)
      : status
        ? withStatus(record, status, error)
        : await withClientStatus(this.#call, record, true);
    return { ...withMetadata(view, resume.metadata), runId: id, createdAtMs: sentAtMs, resume };
  }

  /** A search result is not `isComplete`, because it does not say what a paused run waits for. */
  async viewSubmission(found: RunView, isComplete = false): Promise<ClientRun | undefined> {
    const { runId, threadId, status } = found;
    const successor = this.#successors.get(runId);
    if (successor?.before.isDeleted) return undefined;
    if (successor) return withMetadata(endedBefore(found, successor), successor.before.metadata);
    const mustRead = status === "interrupted" && !isComplete;
    const record = (mustRead && (await this.#call.runs.get(runId).catch(ignoreNotFound))) || found;
    const hasWoken = record.status === "queued" && (await this.#call.resumesOf(threadId).hasWoken(runId));
    return await withClientStatus(this.#call, record, hasWoken);
  }
}

function hasBegun({ stage }: PastResume): boolean {
  return stage === "begun" || stage === "queued";
}

async function withClientStatus({ runs }: ApiCall, run: RunView, hasStarted: boolean): Promise<RunView> {
  const { runId, status, waiting } = run;
  if (status === "queued") return hasStarted ? { ...run, status: "running" } : run;
  if (status !== "interrupted" || !waiting) return keepReplacedPause(run);
  // A child's question is the parent's too.
  if (
    waiting.reason === "child" &&
    (await runs.wait(runId, { output: false, until: "pause" })).interrupts.some(isQuestion)
  )
    return run;
  return waiting.reason === "deadline" || waiting.reason === "answer" ? run : { ...run, status: "running" };
}

/** New input cancels the run whose question it replaces. In LangGraph, that run had already ended. */
export function keepReplacedPause(run: RunView): RunView {
  const wasPaused = run.status === "cancelled" && run.superseded === "replaced" && !run.cancelRequested;
  return wasPaused ? { ...run, status: "interrupted" } : run;
}

function endedBefore(record: RunView, successor: PastResume): ClientRun {
  const { status, error, checkpointId = successor.start.checkpointId } = successor.before;
  return { ...withStatus(record, status, error), ...(checkpointId && { checkpointId }), successor };
}

function withStatus(record: RunView, status: RunStatus, error: ErrorValue | undefined): RunView {
  const { error: _error, rejection: _rejection, waiting: _waiting, ...view } = record;
  const shown = error && (isRedacted(record) ? redactedErrorValue(error.code) : toSafeError(error));
  return { ...view, status, ...(shown && { error: shown }) };
}

function withMetadata<Run extends RunView>(run: Run, metadata: string | undefined): Run {
  return isRedacted(run) ? run : { ...run, metadata: JSON.parse(metadata ?? "{}") as JsonObject };
}

/** Whether the run's residency rule excludes the caller. */
function isRedacted({ correlationId }: RunView): boolean {
  return correlationId === "";
}
