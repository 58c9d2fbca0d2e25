/**
 * Hooks into each commit of the root graph, for native and hosted graphs alike, to keep the run's record and messages in step with it:
 *
 * - Before the first commit, it accepts the attempt's request. New input ends the paused run that it replaces, and a resume is noted in the
 *   record.
 * - To every commit, it adds the messages that the attempt has consumed, which the store deletes in the same write.
 * - To a commit that pauses the run, it adds the `Pause`, which tells the store when to wake it.
 */

import { errorValue } from "../../errors.ts";
import { isAnswerRejection } from "../../run/classify-run-end.ts";
import { addNote } from "../../run/lifecycle/state-transitions.ts";
import { noteOf, type RunRecord } from "../../run/run-record.ts";
import { withWrites } from "../../storage/checkpoint/apply-commit-to-checkpoint.ts";
import {
  needsAnswer,
  readPendingInterrupts,
  type StoredInterrupt,
} from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { readPublishedDetails } from "../../storage/checkpoint/format/hosted-graph-checkpoint-copy.ts";
import type { Claim, Commit, RunFinish, StoredCheckpoint } from "../../storage/checkpoint/saver.ts";
import { readChildWaitDueMs } from "../../storage/waits/children/child-wait-due.ts";
import { endReplacedRun, readPausedRun } from "../../storage/waits/end-replaced-run.ts";
import { encodeRefusal, withOptions } from "../../storage/waits/messages/stored-messages.ts";
import { hasResumableTask, pendingWaits } from "../../storage/waits/pending-waits.ts";
import { cancelledError, staleAnswerError } from "../../storage/waits/resumes/refused-answers.ts";
import { storeResumeStart } from "../../storage/waits/resumes/resume-aliases.ts";
import { callStore } from "../journal/infrastructure-error.ts";
import type { CommitHooks } from "../journal/store-journal.ts";
import type { Assignment } from "./attempt-request.ts";
import type { HeldLease } from "./lease-keeper.ts";
import { buildPause, type PausingRun } from "./waits/build-pause.ts";

type Step = Pick<StoredCheckpoint, "writes">;

export class CommitCompleter implements CommitHooks {
  /** A runtime clears this if the thread's checkpoint shows that no run is paused there, which saves a read. */
  mayReplacePause: boolean;
  /** A runtime clears this if no other question was open when the attempt began, which saves a read at its pause. */
  mayGetAnswers: boolean;
  /** A runtime sets this if the attempt ends before it has delivered its resume. */
  hasUnreadResume = false;
  /** The attempt's final commit, as it was sent. */
  finish: RunFinish | undefined;
  readonly #run: PausingRun;
  readonly #head: Claim["head"];
  readonly #assignment: Assignment;
  readonly #lease: HeldLease;
  #isAccepted = false;
  #pausedStep: Step = { writes: [] };

  constructor(run: PausingRun, { head }: Claim, assignment: Assignment, lease: HeldLease) {
    const { source, kind, isApplied } = assignment.request;
    this.#run = run;
    this.#head = head;
    this.#assignment = assignment;
    this.#lease = lease;
    this.mayReplacePause = source === "submission" && kind !== "update" && !isApplied && head.commitId !== null;
    this.mayGetAnswers = source !== "submission";
  }

  /** The interrupts at which the run has paused. */
  get interrupts(): readonly StoredInterrupt[] {
    return readPendingInterrupts(this.#pausedStep.writes);
  }

  /** Whether the run ends with this error only because its resume is refused. */
  isRefusal(error: RunFinish["outcome"]["error"]): boolean {
    return this.#assignment.resume !== undefined && !this.#isAccepted && isAnswerRejection(error);
  }

  /** A runtime whose checkpoints do not show a pause calls this beside its first reads, so that its first commit need not wait. */
  async lookForPause(): Promise<void> {
    if (!this.mayReplacePause) return;
    const { saver, ports, record } = this.#run;
    // No other run can pause while this one holds the thread.
    if (!(await callStore(ports, () => readPausedRun(saver, record.spec.threadId)))) this.mayReplacePause = false;
  }

  complete(commit: Commit): Commit | Promise<Commit> {
    if (commit.checkpoint?.ns !== "" && !commit.finish) return commit;
    const { request } = this.#assignment;
    const isPlain = request.source === "submission" && !this.mayReplacePause && commit.finish?.status !== "interrupted";
    return isPlain && !this.#run.mailbox.isLoaded ? commit : this.#complete(commit);
  }

  onStored({ consumed }: Commit): void {
    if (consumed) this.#run.mailbox.onRemoved(consumed);
  }

  async #complete(commit: Commit): Promise<Commit> {
    const { mailbox } = this.#run;
    let { finish } = commit;
    // A hosted graph's thread catches up with its companion before LangGraph.js has seen the request.
    if (!finish && !this.#isAccepted && readPublishedDetails(commit.checkpoint!)?.adopted) return commit;
    if (finish && this.isRefusal(finish.outcome.error)) finish = await this.#refuse(commit, finish);
    else {
      await this.#accept(commit);
      if (finish?.status === "interrupted") finish = await this.#pause(commit, finish);
    }
    if (finish && !finish.pause) this.#refuseOtherResumes(finish);
    this.#endLingeringTasks(commit, finish);
    // A woken run that stops before it has loaded its thread still has its state there.
    if (finish && !finish.outcome.checkpointId && this.#assignment.request.source !== "submission")
      finish = { ...finish, outcome: { ...finish.outcome, checkpointId: this.#head.checkpointId } };
    await mailbox.storeDiscarded();
    this.finish = finish;
    if (finish?.pause) this.#lease.expectRelease?.();
    // A retry applies an answer that the failed run has not read.
    const { resume } = this.#assignment;
    const isKept = this.hasUnreadResume && resume?.questions && finish?.status !== "cancelled";
    const consumed = isKept ? mailbox.unremoved.filter(({ key }) => key !== resume.key) : mailbox.unremoved;
    return { ...commit, ...(finish && { finish }), ...(consumed.length > 0 && { consumed }) };
  }

  async #accept({ checkpoint, finish }: Commit): Promise<void> {
    if (this.#isAccepted) return;
    const { saver, ports, record } = this.#run;
    const changesThread = checkpoint ?? (finish?.outcome.checkpointId && !finish.outcome.error);
    if (this.mayReplacePause && changesThread) {
      const paused = await callStore(ports, () => readPausedRun(saver, record.spec.threadId));
      if (paused) await callStore(ports, () => endReplacedRun(saver, paused, ports));
    }
    if (this.#assignment.resume) await callStore(ports, () => this.#storeResume());
    this.#isAccepted = true;
    this.mayReplacePause = false;
  }

  /** Later attempts no longer find the message, so the record takes over its options and its sender. */
  async #storeResume(): Promise<void> {
    const { saver, ports, record } = this.#run;
    const { id, answer, options, isQueued } = this.#assignment.resume!;
    const { attempt, woken } = record.state;
    const began = {
      attempt: woken!.attempt,
      afterSeq: this.#head.seq,
      checkpointId: this.#head.checkpointId ?? undefined,
    };
    if (isQueued) await storeResumeStart(saver, id, began, ports);
    const note = { resumed: { id, attempt: woken!.attempt }, ...(answer && { answer }) };
    // If another attempt has taken over, the commit that follows is fenced out.
    for (let run: RunRecord | undefined = record; run?.state.attempt === attempt && run.state.status === "running"; ) {
      const spec = options && withOptions(run.spec, options);
      if (await saver.waits.replaceRun(run, { state: addNote(run, note, ports.clock.wallMs()), spec })) return;
      run = await saver.getRun(record.spec.runId);
    }
  }

  /** Returns the run to its pause, or to the end from which the resume has reopened it. */
  async #refuse(commit: Commit, finish: RunFinish): Promise<RunFinish> {
    const { key, ending } = this.#assignment.resume!;
    const { checkpointId, error } = finish.outcome;
    this.#run.mailbox.consume(key, encodeRefusal(error!));
    if (key === noteOf(this.#run.record.state).reopened?.messageKey) return { ...finish, ...ending };
    const paused = await this.#pause(commit, {
      ...finish,
      status: "interrupted",
      outcome: { checkpointId, error: error! },
    });
    // The refusal has cut off the other tasks, whose waits may have ended.
    return hasResumableTask(this.#pausedStep) ? { ...paused, pause: { ...paused.pause!, dueMs: 0 } } : paused;
  }

  async #pause({ checkpoint, writes = [] }: Commit, finish: RunFinish): Promise<RunFinish> {
    const { saver, ports, record, mailbox } = this.#run;
    if (record.spec.kind === "update") return finish;
    // A step that pauses stores all of its interrupts again, but not the outcomes of those that it has passed.
    const raised = finish.outcome.error ? [] : readPendingInterrupts(writes);
    const isComplete = checkpoint ?? (raised.length > 0 && !raised.some(({ isPassed }) => isPassed));
    const stored = isComplete ? undefined : await callStore(ports, () => saver.get(record.spec.threadId, ""));
    this.#pausedStep = stored ? withWrites(stored, writes) : { writes };
    const { interrupts } = this;
    // A pause that misses an answer would release the thread to input that was accepted after that answer.
    if (this.mayGetAnswers && interrupts.some(needsAnswer)) await mailbox.reload();
    // A new thread rarely has a message. If it has one, the store finds that the count is out of date.
    else if (this.#head.commitId !== null) await mailbox.load();
    const isUnattended = interrupts.length > 0 && !interrupts.some(needsAnswer);
    const outcome = isUnattended ? { ...finish.outcome, isUnattended } : finish.outcome;
    return { ...finish, outcome, pause: await buildPause(this.#run, this.#pausedStep) };
  }

  /** No replay reaches a task of an earlier superstep. A retry of a failed run can still use an outcome. */
  #endLingeringTasks({ checkpoint }: Commit, finish: RunFinish | undefined): void {
    const { mailbox } = this.#run;
    for (const { key, checkpointId, outcome } of mailbox.tasks) {
      const isPassed = checkpoint !== undefined && checkpoint.checkpointId !== checkpointId;
      const hasRunEnded = finish && !finish.pause && (!outcome || finish.status === "succeeded");
      if (isPassed || hasRunEnded) mailbox.consume(key);
    }
  }

  #refuseOtherResumes({ runId, status }: RunFinish): void {
    const { mailbox } = this.#run;
    for (const { key } of mailbox.resumes)
      mailbox.consume(
        key,
        encodeRefusal(errorValue(status === "cancelled" ? cancelledError(runId) : staleAnswerError())),
      );
  }

  /** Call this after the final commit. A child that ended during that commit found no pause to make due. Never rejects. */
  async recheckChildren(): Promise<void> {
    const { saver, ports, record } = this.#run;
    const { runId, threadId } = record.spec;
    const pause = this.finish?.pause;
    try {
      const dueMs = Math.ceil(await readChildWaitDueMs(saver, threadId, pendingWaits(this.#pausedStep), ports));
      if (!pause || dueMs >= (pause.dueMs ?? Number.POSITIVE_INFINITY)) return;
      const run = await saver.getRun(runId, { omitInput: true });
      if (!run?.state.pause || dueMs >= (run.state.pause.dueMs ?? Number.POSITIVE_INFINITY)) return;
      const state = { ...run.state, revision: run.state.revision + 1, pause: { ...run.state.pause, dueMs } };
      if (await saver.waits.replaceRun(run, { state })) this.finish = { ...this.finish!, pause: { ...pause, dueMs } };
    } catch {
      // The timer of the children's log repeats the check.
    }
  }
}
