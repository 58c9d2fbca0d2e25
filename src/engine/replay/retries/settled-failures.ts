/**
 * Delivers a failure after the other members of a job's `Promise.allSettled`. The job cannot see it any earlier, and its next call then
 * follows the failure directly, as a retry expects of a `catch` block or of a limiter's next job.
 */
import type { TaskAttempt } from "../../tasks/task-attempt.ts";
import { traceAwaiters } from "../call-site.ts";
import type { BranchLoops, Step } from "./branch-loops.ts";

export class SettledFailures {
  /** By the key of a failure, the calls that may still have to precede it. */
  readonly #members: Map<string, string[]> = new Map();
  readonly #attempt: TaskAttempt;
  readonly #loops: BranchLoops;

  constructor(attempt: TaskAttempt, loops: BranchLoops) {
    this.#attempt = attempt;
    this.#loops = loops;
  }

  onFailure(key: string, step: Step): void {
    if (!step.promise) return;
    traceAwaiters(step.promise.traceableResolve, this.#attempt.functionEnd, (awaiters) => {
      if (awaiters.isSettledInJob) this.#members.set(key, this.#loops.awaitedWith(step));
    });
  }

  /** @param maySucceed Whether a call is running, or has a value that is still to be delivered. */
  isHeldBack(key: string, step: Step, maySucceed: (key: string) => boolean): boolean {
    const members = this.#members.get(key) ?? [];
    while (members.length > 0 && !maySucceed(members.at(-1)!)) members.pop();
    // Other code may have begun to await the call since.
    return members.length > 0 && step.promise?.rejectionHandler !== undefined;
  }
}
