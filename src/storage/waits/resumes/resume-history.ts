/** Tells what has become of a thread's resumes. The clients of the LangGraph API see each of them as a run of its own. */

import { type ErrorValue, errorValue } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { addNote } from "../../../run/lifecycle/state-transitions.ts";
import { isEnding, isTerminal, noteOf, type RunRecord } from "../../../run/run-record.ts";
import { retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { type Keyed, readResumes, type StoredResume } from "../messages/stored-messages.ts";
import { readRefusal } from "./follow-resume.ts";
import { cancelledError, staleAnswerError } from "./refused-answers.ts";
import {
  eachResumeAlias,
  type ResumeAlias,
  type ResumeStart,
  readResumeAlias,
  writeResumeAlias,
} from "./resume-aliases.ts";

export interface PastResume
  extends Pick<ResumeAlias, "id" | "runId" | "sentAtMs" | "metadata" | "before" | "isDeleted"> {
  /**
   * - `waiting`: the run has yet to get to it.
   * - `queued`: the run has woken for it, and waits for a worker.
   * - `begun`: the run's work since `start` is this resume's, until a later one begins.
   * - `refused`, `withdrawn`: it has changed nothing, and never will.
   */
  readonly stage: "waiting" | "queued" | "begun" | "refused" | "withdrawn";
  readonly start: ResumeStart;
  /** Why it was refused. */
  readonly error?: ErrorValue;
}

/** A run with the resumes that it has not consumed, oldest first. */
interface RunWithMail {
  readonly run: RunRecord;
  readonly waiting: readonly Keyed<StoredResume>[];
}

/** Checks no access, so the caller must have read the thread or one of its runs. */
export class ResumeHistory {
  readonly #saver: Saver;
  readonly #threadId: string;
  readonly #ports: Ports;

  constructor(saver: Saver, threadId: string, ports: Ports) {
    this.#saver = saver;
    this.#threadId = threadId;
    this.#ports = ports;
  }

  /** Yields the resumes of all runs, or of those that were created at one time, newest first. */
  async *list(runCreatedAtMs?: number): AsyncGenerator<PastResume, void> {
    const runs = new Map<string, RunWithMail | undefined>();
    for await (const alias of eachResumeAlias(this.#saver, this.#threadId, runCreatedAtMs)) {
      if (!runs.has(alias.runId)) runs.set(alias.runId, await this.#readRun(alias.runId));
      const found = runs.get(alias.runId);
      // The alias may have outlived its run, whose ID can be used again.
      const resume = found?.run.spec.createdAtMs === alias.runCreatedAtMs && (await this.#describe(alias, found));
      if (resume) yield resume;
    }
  }

  /** Whether a run has paused before, which its view does not show. */
  async hasWoken(runId: string): Promise<boolean> {
    return (await this.#saver.getRun(runId, { omitInput: true }))?.state.woken !== undefined;
  }

  /** Returns the input of a run, or of a resume that its run has yet to consume. */
  async readInput(id: string): Promise<Pick<StoredResume | RunRecord["spec"], "kind" | "input"> | undefined> {
    return (await this.#saver.getRun(id))?.spec ?? (await this.#readWaiting()).find((resume) => resume.id === id);
  }

  /** Removes a waiting resume's message. An attempt that has already read the message still applies it. */
  withdraw(id: string): Promise<void> {
    return this.#removeMessage(id, undefined);
  }

  /** Call this before cancelling the run that has begun a resume, so that its questions can be answered again. */
  async stop(id: string, began: ResumeStart): Promise<void> {
    const alias = await readResumeAlias(this.#saver, id);
    if (alias?.threadId !== this.#threadId) return;
    for (;;) {
      const run = await this.#saver.getRun(alias.runId, { omitInput: true });
      if (!run?.state.woken || isTerminal(run.state.status)) return;
      const state = addNote(run, { withdrawnAttempt: run.state.woken.attempt }, this.#ports.clock.wallMs());
      if (await this.#saver.waits.replaceRun(run, { state })) return await this.#removeMessage(id, began);
    }
  }

  /** Deletes what clients saw of a resume. Its alias stays, because it marks where the request before it ended. */
  delete(id: string): Promise<void> {
    return this.#update(id, ({ metadata: _, ...alias }) => ({ ...alias, isDeleted: true }));
  }

  /** Likewise for a run's submission, given the first resume that has begun. */
  deleteSubmission(resumeId: string): Promise<void> {
    return this.#update(resumeId, ({ before: { metadata: _, ...before }, ...alias }) => ({
      ...alias,
      before: { ...before, isDeleted: true },
    }));
  }

  async #removeMessage(id: string, began: ResumeStart | undefined): Promise<void> {
    const message = (await this.#readWaiting()).find((resume) => resume.id === id);
    if (!message) return;
    await this.#update(id, (alias) => ({ ...alias, isWithdrawn: true, ...(began && { began }) }));
    await this.#saver.waits.replaceMessage(this.#threadId, message.key, null);
  }

  async #describe(alias: ResumeAlias, { run, waiting }: RunWithMail): Promise<PastResume | undefined> {
    const { attempt, afterSeq, checkpointId, began } = alias;
    const start = began ?? { attempt: attempt + 1, afterSeq, checkpointId };
    const { resumed, reopened } = noteOf(run.state);
    const turn = waiting.findIndex(({ id }) => id === alias.id);
    if (resumed?.id === alias.id) return { ...alias, start, stage: "begun" };
    if (turn < 0) {
      if (alias.isWithdrawn) return { ...alias, start, stage: began ? "begun" : "withdrawn" };
      const error = alias.refusal ?? (await readRefusal(this.#saver, this.#threadId, alias.key));
      if (error) return { ...alias, start, ...refusedWith(error) };
      return alias.isSent && { ...alias, start, stage: "begun" };
    }
    const { status, woken, pause, claimSeq } = run.state;
    const hasWokenForIt =
      turn === 0 && !pause && woken && woken.attempt > attempt && woken.attempt !== resumed?.attempt;
    if (hasWokenForIt) {
      const wokenSeq = status === "queued" ? run.headSeq : (claimSeq ?? afterSeq);
      const actual = woken.attempt === start.attempt ? start : { ...start, attempt: woken.attempt, afterSeq: wokenSeq };
      return { ...alias, start: actual, stage: status === "queued" ? "queued" : "begun" };
    }
    const isAboutToReopen = alias.reopens && (reopened?.attempt ?? 0) <= attempt;
    if (!isEnding(status) || isAboutToReopen) return alias.isSent && { ...alias, start, stage: "waiting" };
    const missed = status === "cancelled" ? cancelledError(alias.runId) : staleAnswerError();
    return { ...alias, start, ...refusedWith(errorValue(missed)) };
  }

  /** The messages are read last, so that a resume which is accepted in between does not look as if it were still waiting. */
  async #readRun(runId: string): Promise<RunWithMail | undefined> {
    const run = await this.#saver.getRun(runId, { omitInput: true });
    if (run?.spec.threadId !== this.#threadId) return undefined;
    return { run, waiting: (await this.#readWaiting()).filter((resume) => resume.runId === runId) };
  }

  #readWaiting(): Promise<Keyed<StoredResume>[]> {
    return readResumes(this.#saver, this.#threadId);
  }

  #update(id: string, change: (alias: ResumeAlias) => ResumeAlias): Promise<void> {
    return retryOnConflict(async () => {
      const alias = await readResumeAlias(this.#saver, id);
      if (alias?.threadId === this.#threadId)
        await writeResumeAlias(this.#saver, { ...change(alias), version: alias.version }, this.#ports);
    });
  }
}

function refusedWith(error: ErrorValue): Pick<PastResume, "stage" | "error"> {
  return error.details?.reason === "cancelled" ? { stage: "withdrawn" } : { stage: "refused", error };
}
