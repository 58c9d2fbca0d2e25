/**
 * Stores the failures that no call has followed when the attempt pauses, since a branch may have caught them. If a question has already
 * ended the function and no code has seen a failure, its call runs again after the answer, as in release 0.3.
 */
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";

export class FailuresDuringPause {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  #lastFailed: Call | undefined;
  #mayBeCaught = false;
  #hasFailed = false;

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    this.#attempt = attempt;
    this.#problems = problems;
  }

  /** @param hasFailed Whether the function has thrown an error that the pause takes precedence over. */
  onInterrupted(hasFailed: boolean): void {
    this.#hasFailed = hasFailed;
    this.store();
  }

  /** Call this for a failure after the function has ended with an interrupt. */
  onFailure(call: Call, isObserved: boolean): void {
    this.#lastFailed = call;
    this.#mayBeCaught ||= this.#problems.isStrict || call.id !== undefined || isObserved;
  }

  /** Call this again once all branches have stopped. */
  store(): void {
    const { failures } = this.#attempt;
    if (this.#hasFailed) return;
    if (!this.#lastFailed || this.#mayBeCaught) failures.persist()?.catch(() => undefined);
    else if (failures.hasUnhandled) this.#problems.warn("replay-failure-retried", this.#lastFailed);
  }
}
