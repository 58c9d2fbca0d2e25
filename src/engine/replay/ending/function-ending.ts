/** Decides how a function ends. Once it returns, pauses or fails it is closed: its running calls finish, and no new one starts. */
import { AgentmaticError } from "../../../errors.ts";
import { allowUnhandled } from "../../../run/globals/allowed-rejections.ts";
import { copyData } from "../../../util/copy-data.ts";
import { GraphInterrupt, isGraphInterrupt } from "../../graph/nodes/node-context.ts";
import { originalError } from "../../records/calls/stored-error.ts";
import { InvalidResumeValue } from "../../records/requests/resume-validation.ts";
import { attemptEndedError } from "../../scope/cancellation-scope.ts";
import { isControlFlowException, isHaltingRefusal } from "../../scope/control-flow-exceptions.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { inOwnTick } from "../../scope/ticks.ts";
import { type Call, isLoser, isNeeded } from "../call.ts";
import { isFailure, isRefusal } from "../failures/call-failures.ts";
import { isSleep } from "../identity/call-names.ts";
import type { CallRequest, Outcome } from "../identity/call-request.ts";
import type { KernelState } from "../kernel-state.ts";
import { findUnwinding, isDropped, isPause, isQuestion, noteUnwinding } from "./dropped-calls.ts";
import { checkRaces, ignoresAnswers, mergeInterrupts, unusedAnswersError } from "./final-pause.ts";
import { handOff, mustHandOff } from "./hand-off.ts";
import { RefusedCalls } from "./refused-calls.ts";

/** How long a branch in plain I/O may take to reach the interrupts whose answers seem unused. */
const lateBranchMs = 5_000;
/** How long running tasks may keep a question back before the function's dropped calls throw. */
const unwindAfterMs = 60_000;

export class FunctionEnding {
  readonly #kernel: KernelState;
  readonly #endingOf: (attempt: TaskAttempt) => FunctionEnding;
  /** How the function ends. Once this is set, the function is closed. */
  #outcome: Outcome | undefined;
  /** What the calls of the closed function throw. */
  #closedError: unknown;
  #onEnded: ((outcome: Outcome) => void) | undefined;
  #onCallRefused: (() => void) | undefined;
  #cancelFailureWatch: (() => void) | undefined;
  /** The calls that have been dropped while a question waits for running tasks. */
  #unwindable: { readonly calls: Call[]; readonly cancel: () => void } | undefined;
  /** A closed function is `finishing` once its calls have ended, and `ended` once its final outcome has been passed on. */
  #phase: "running" | "finishing" | "ended" = "running";
  #isHandingOff = false;
  /** Set once a workflow that has failed has waited long enough for the losers of its races. */
  #leavesLosers = false;
  /** Set if every branch was blocked when the function paused, so that the pause has kept it from no call. */
  #hasPausedIdle = false;
  readonly #refused: RefusedCalls;
  /** Set while a workflow that has returned waits for its tasks. Call it to end the wait, with a task's failure if there is one. */
  #finishReturn: ((failure: Outcome | undefined) => void) | undefined;
  /** Copies the workflow's result, because the `catch` block of a call that the return cancels could still change it. */
  #copyResult: (() => void) | undefined;

  constructor(kernel: KernelState, endingOf: (attempt: TaskAttempt) => FunctionEnding) {
    this.#kernel = kernel;
    this.#endingOf = endingOf;
    this.#refused = new RefusedCalls(kernel.attempt);
    kernel.attempt.timeout?.signal.addEventListener("abort", () => this.#onTimeout(), { once: true });
  }

  get isClosed(): boolean {
    return this.#outcome !== undefined;
  }

  /** Whether a workflow has returned, and waits for its tasks. */
  get isReturning(): boolean {
    return this.#finishReturn !== undefined;
  }

  /** Whether the function is closed, and not because it has returned. */
  get hasThrown(): boolean {
    return this.#outcome !== undefined && "thrown" in this.#outcome;
  }

  get thrown(): unknown {
    return this.#outcome && "thrown" in this.#outcome ? this.#outcome.thrown : undefined;
  }

  /** Whether the attempt has been cancelled or has timed out. Its calls then have no outcomes, since a retry may be running. */
  get isStopped(): boolean {
    const { attempt } = this.#kernel;
    return attempt.isOver || attempt.timeout?.signal.aborted === true || attempt.hasOutlivedCaller;
  }

  get stopReason(): unknown {
    const { options, timeout } = this.#kernel.attempt;
    const { cancellation } = options.scope;
    return cancellation.stopped ? cancellation.reason : (timeout?.signal.reason ?? attemptEndedError());
  }

  /** What the calls of the closed function throw. */
  get closedError(): unknown {
    if (this.#closedError) return this.#closedError;
    const { thrown } = this;
    const text = "Cancelled because the function that made this call has already returned or failed";
    const isPassedOn = isControlFlowException(thrown) || isRefusal(thrown);
    this.#closedError = isPassedOn ? thrown : new AgentmaticError("Cancelled", text);
    allowUnhandled(this.#closedError, { warns: false });
    return this.#closedError;
  }

  /** Whether the function has got its pause as an exception, instead of being dropped. */
  get hasThrownPause(): boolean {
    return isGraphInterrupt(this.#closedError);
  }

  /** Lets another function of the attempt make calls, unless the last one was refused. */
  reopen(): void {
    if (this.#phase !== "ended" || isRefusal(this.thrown)) return;
    this.#outcome = this.#onEnded = this.#closedError = undefined;
    this.#phase = "running";
    this.#kernel.open.paused.clear();
  }

  /** Takes what the function returned or threw, and returns what counts as its outcome. */
  settle(outcome: Outcome): Outcome | Promise<Outcome> {
    const { unawaited, scheduleTurn } = this.#kernel;
    if (!unawaited || this.#outcome || "thrown" in outcome) return this.#settleNow(outcome);
    unawaited.onReturn();
    return new Promise((resolve) => {
      this.#onEnded = resolve;
      let copy: Outcome | undefined;
      this.#copyResult = () => {
        copy ??= { value: copyData(outcome.value) };
      };
      this.#finishReturn = (failure) => resolve(this.#settleNow(failure ?? copy ?? outcome));
      // The rest of this tick may start further tasks.
      if (unawaited.hasRejections) scheduleTurn();
      else inOwnTick(() => this.finishReturnIfDue() || scheduleTurn());
    });
  }

  /** Closes a workflow that has returned, if its tasks have ended or one has failed. Returns whether it has. */
  finishReturnIfDue(): boolean {
    const { unawaited } = this.#kernel;
    if (!this.#finishReturn) return false;
    const failure = unawaited!.findFailure();
    if (!failure && !unawaited!.areFinished) {
      unawaited!.limitWaitForLosers(this.#kernel.scheduleTurn);
      return false;
    }
    if (!failure && this.#kernel.open.count > 0) this.#copyResult!();
    this.#finishReturn(failure);
    return true;
  }

  #settleNow(outcome: Outcome): Outcome | Promise<Outcome> {
    const kernel = this.#kernel;
    if ("value" in outcome) this.#checkCutOff();
    // An agent turns a tool's error into a result, but must not do that with a refusal.
    if (this.#phase === "ended") return isRefusal(this.thrown) ? this.#outcome! : outcome;
    this.close("thrown" in outcome ? { thrown: originalError(outcome.thrown) } : outcome);
    if (!this.hasThrown && !kernel.children && !kernel.saving && !this.#mustOutlastReturn) {
      this.#phase = "ended";
      kernel.unawaited?.stopWatching();
      return outcome;
    }
    return new Promise((resolve) => {
      this.#onEnded = resolve;
      kernel.scheduleTurn();
    });
  }

  /** Call this before each call of the closed function, in its async context. */
  beforeRefusal(request: CallRequest): void {
    if (this.#kernel.attempt.isWorkflowFunction && isPause(this.thrown)) this.#refused.addToBranch(request);
  }

  /** Call this when the function makes a call. Returns false if it is closed. */
  admitsCall(): boolean {
    this.#checkCutOff();
    const forced = this.isStopped ? { thrown: this.stopReason } : findUnwinding(this.#kernel.attempt);
    if (forced) this.close(forced);
    if (!this.#outcome && this.#kernel.unawaited?.admitsCall !== false) return true;
    this.#refused.add();
    if (!this.#outcome) return false;
    // That branch might have reached the missing calls.
    this.#kernel.replaced?.cancel(this.closedError);
    this.#onCallRefused?.();
    return false;
  }

  /** Ends a call that was not admitted. */
  refuse(call: Call): void {
    if (this.#refused.isOverLimit) return;
    if (this.#outcome && !this.hasThrown) this.#kernel.unawaited?.onLateCall(call);
    if (this.#outcome || call.request.kind === "wait") this.rejectAsClosed(call);
    else call.promise.reject(this.#kernel.unawaited!.onDropped(call));
  }

  /** Ends an interrupt that was not admitted. It throws, unless only a pending promise can stop its loop. */
  refuseInterrupt(): Promise<never> {
    if (this.#refused.isOverLimit) return new Promise(() => {});
    throw this.closedError;
  }

  /** Call this before an admitted call starts. Rejects the call and returns true if the function has paused, failed or must hand off. */
  refuseIfClosed(call: Call): boolean {
    if (call.request.kind === "task" && !this.#outcome && mustHandOff(this.#kernel.attempt)) {
      this.#isHandingOff = true;
      this.close({ thrown: new GraphInterrupt([]) });
    }
    if (!this.hasThrown) return false;
    this.#kernel.names.reached.delete(call.slot);
    this.rejectAsClosed(call);
    return true;
  }

  /** Closes the function with the interrupts of the paused calls that it needs. */
  pause(): void {
    const { open } = this.#kernel;
    const awaited = [...open.paused].flatMap(([call, raised]) => (isNeeded(call) && open.canPause(call) ? raised : []));
    this.#hasPausedIdle = open.isIdle;
    this.close({ thrown: new GraphInterrupt(awaited) });
  }

  /** Closes the function, and ends its paused calls. */
  close(outcome: Outcome): void {
    const kernel = this.#kernel;
    const { open, replaced, checks } = kernel;
    const [first, thrown] = [this.thrown, "thrown" in outcome ? outcome.thrown : undefined];
    if (first instanceof InvalidResumeValue && thrown instanceof InvalidResumeValue) thrown.mergeInto(first.ids);
    if (this.#outcome && (this.#phase !== "running" || !takesPrecedence(thrown, first))) return;
    if (!this.#outcome) this.#closedError = undefined;
    this.#outcome = outcome;
    this.#finishReturn = undefined;
    kernel.overtaking?.release();
    if ("value" in outcome && kernel.unawaited) {
      kernel.unawaited.onClosed();
      this.#abortLosers();
    }
    // A hold can itself cause a result or a failure, through a timer of the function's own, so it outlasts those.
    if (replaced?.isHolding && "thrown" in outcome && !isFailure(thrown)) replaced.cancel(this.closedError);
    if ("thrown" in outcome) for (const call of open.limiter?.clear() ?? []) this.refuseIfClosed(call);
    open.releaseHeld();
    kernel.children?.setResident(false);
    kernel.childWaitTimeout?.update();
    for (const call of [...open.paused.keys(), ...open.waitingForChild]) this.dropOrReject(call);
    // The question of a limiter's next job can overtake a failure on its way out, so only the replay shows whether that was caught.
    if (!this.isStopped && !isGraphInterrupt(thrown)) kernel.storeBeforeEnd(kernel.failures.markFollowed(thrown));
    if ("value" in outcome) checks.checkSkippedCalls(kernel.log);
    else if (open.running.size > 0 && !isGraphInterrupt(thrown))
      this.#cancelFailureWatch = checks.watchFailure(open.running, () => this.#leaveLosers());
    const { whole } = kernel.attempt.options;
    if (whole && isRefusal(thrown)) this.#endingOf(whole).close(outcome);
    if ("thrown" in outcome) kernel.scheduleTurn();
  }

  /**
   * A wait that has lost a race is withdrawn, so that it consumes no signal. A sleep is kept, because the function may race it
   * again, and a replay needs its time.
   */
  dropOrReject(call: Call): void {
    const { open } = this.#kernel;
    call.cancelTimer?.();
    if (!isNeeded(call)) open.waitingForChild.delete(call);
    const isWithdrawn = isSleep(call.request) ? !open.canPause(call) : call.promise.hasLostRace;
    this.rejectAsClosed(call);
    if (isWithdrawn) open.paused.delete(call);
  }

  /** Rejects the call unless it is dropped. A task that awaits it is closed too, or it could catch the error and store a wrong result. */
  rejectAsClosed(call: Call): void {
    call.isDropped = isDropped(this.#kernel, call, this.thrown, this.#isHandingOff);
    if (call.isDropped) {
      this.#unwindLater(call);
      return;
    }
    const error = this.closedError;
    for (const task of call.awaitingTasks ?? []) this.#endingOf(task).close({ thrown: error });
    call.awaited?.delete(call.promise);
    call.promise.reject(error, { staysObserved: true });
  }

  #unwindLater(call: Call): void {
    const { attempt, open } = this.#kernel;
    if (this.#phase !== "running" || open.running.size === 0 || !isQuestion(this.thrown)) return;
    const unwind = () => {
      if (this.#phase !== "running" || this.isStopped) return;
      noteUnwinding(attempt, this.closedError);
      for (const each of this.#unwindable!.calls) if (isNeeded(each)) this.rejectAsClosed(each);
    };
    const { timers } = attempt.options.scope.ports;
    this.#unwindable ??= { calls: [], cancel: timers.after(unwindAfterMs, () => inOwnTick(unwind)) };
    this.#unwindable.calls.push(call);
  }

  /** Passes on the outcome of the closed function, unless it must still wait for a call. */
  endIfFinished(): void {
    const { attempt } = this.#kernel;
    if (this.#phase !== "running" || (this.hasThrown ? this.#hasRunningCalls : this.#mustOutlastReturn)) return;
    this.#phase = "finishing";
    this.#cancelFailureWatch?.();
    this.#unwindable?.cancel();
    const end = (outcome: Outcome) => {
      this.#phase = "ended";
      this.#kernel.unawaited?.stopWatching();
      if (this.#onEnded) this.#onEnded(outcome);
      else if ("thrown" in outcome) attempt.suspend(outcome.thrown);
    };
    this.#finalOutcome(this.#outcome!).then(end, (thrown: unknown) => end({ thrown }));
  }

  get #hasRunningCalls(): boolean {
    const { running } = this.#kernel.open;
    return this.#leavesLosers ? [...running].some((call) => call.child || !isLoser(call)) : running.size > 0;
  }

  /** A loser may be about to finish, as in a pool, and its result then saves the retry its work. So it gets some time after a failure. */
  #leaveLosers(): boolean {
    this.#leavesLosers = this.#kernel.unawaited !== undefined;
    if (this.#hasRunningCalls) return false;
    this.#abortLosers();
    this.#kernel.scheduleTurn();
    return true;
  }

  /** The signal of the tasks is that of their graph, so it aborts once the graph has ended, when no fallback of theirs can be stored. */
  #abortLosers(): void {
    const { attempt, open } = this.#kernel;
    if (open.running.size === 0) return;
    attempt.options.scope.cancellation.abortAtEnd();
    attempt.timeout?.followAfterEnd?.();
  }

  /** A function that has returned leaves its tasks behind, but its requests to children must be stored, and a hold decided. */
  get #mustOutlastReturn(): boolean {
    for (const { child } of this.#kernel.open.running) if (child) return true;
    return this.#kernel.replaced?.isHolding === true;
  }

  async #finalOutcome(outcome: Outcome): Promise<Outcome> {
    const kernel = this.#kernel;
    const { open } = kernel;
    const pause = isGraphInterrupt(this.thrown) ? this.thrown : undefined;
    let problem = pause && this.#hasPausedIdle ? checkRaces(kernel) : undefined;
    if (pause && !problem && this.#refused.isEmpty && ignoresAnswers(kernel, pause))
      problem = await this.#refuseUnusedAnswers();
    if (problem) this.#outcome = { thrown: problem };
    const { thrown } = this;
    const isPausing = isGraphInterrupt(thrown) && !this.#isHandingOff;
    const forChildren = await kernel.children?.release(isPausing ? open.waitingForChild : new Set());
    const held = [...open.paused.values()].flat();
    open.waitingForChild.clear();
    await kernel.saving;
    if (problem) return { thrown };
    if (this.#isHandingOff) return { thrown: await handOff(kernel.attempt) };
    if (isPausing) {
      // A branch that the pause has stopped might still have reached any call.
      if (this.#refused.isEmpty) kernel.checks.checkSkippedCalls(kernel.log);
      return { thrown: mergeInterrupts(kernel, [...thrown.interrupts, ...held, ...(forChildren ?? [])]) };
    }
    if ("value" in outcome || isControlFlowException(thrown) || this.isStopped) return outcome;
    await kernel.failures.forget(thrown);
    if (kernel.afterFailure) await kernel.afterFailure();
    return outcome;
  }

  /** Returns undefined if a further call shows that a branch in plain I/O was still on its way to the answered interrupts. */
  async #refuseUnusedAnswers(): Promise<AgentmaticError | undefined> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const cancel = this.#kernel.attempt.options.scope.ports.timers.after(lateBranchMs, resolve);
    this.#onCallRefused = resolve;
    await promise;
    cancel();
    return this.#refused.isEmpty ? unusedAnswersError() : undefined;
  }

  /** The retry does not wait for this attempt's calls, so its failures are forgotten at once. */
  #onTimeout(): void {
    const kernel = this.#kernel;
    if (this.#phase !== "running") return;
    if (!kernel.attempt.options.scope.cancellation.stopped) kernel.storeBeforeEnd(kernel.failures.forget(undefined));
    this.close({ thrown: this.stopReason });
  }

  #checkCutOff(): void {
    if (this.#phase !== "running" && !this.#isHandingOff && isGraphInterrupt(this.thrown))
      this.#kernel.checks.onCutOff();
  }
}

/** Whether `thrown` replaces `first`, the exception that closed the function. `first` is undefined if the function returned. */
function takesPrecedence(thrown: unknown, first: unknown): boolean {
  // Only the refusal of a held call, which may have replaced a stored one, overrides the function's result.
  if (first === undefined) return AgentmaticError.is(thrown) && thrown.details.reason === "replay-call-replaced";
  // A pause must not hide an invalid answer or a refusal in a call that was still running.
  if (isGraphInterrupt(first)) return thrown instanceof InvalidResumeValue || isRefusal(thrown);
  // A halting refusal overrides a failure, because a failed run would start its cleanup and undo finished work.
  return isFailure(first) && isHaltingRefusal(thrown);
}
