/**
 * Keeps tasks at their positions in a retry that leaves out what a branch did after its failure:
 *
 * 1. Branch A's task fails, and A calls a cleanup task. Branch B then calls its next task, and A rethrows the error.
 * 2. In the retry, A's task is still running or has succeeded, so B's call arrives at the position of the cleanup.
 *
 * A call moves past stored tasks that followed another result, unless it has their name and arguments. That exception covers a
 * limiter's next call and the calls after `Promise.allSettled`, which follow whichever result comes. A task that was passed keeps its
 * position for a later, equal call.
 */
import { hashArguments, type StoredCall } from "../durable-calls/call-signature.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";

export class DisplacedTasks {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  readonly #passed: Map<number, StoredCall> = new Map();

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    this.#problems = problems;
    this.#attempt = attempt;
  }

  /** Returns the earlier position that a task repeats. Otherwise moves the attempt's next position to the task's own. */
  align(call: Call): number | undefined {
    const { options, taskId, positions, timing } = this.#attempt;
    const args = hashArguments(call.args);
    const isEqual = ({ name, after }: StoredCall) => name === call.name && (after?.[1] ?? args) === args;
    const next = () => options.calls.stored(`${taskId}/${positions.task}`);
    let stored = next();
    if (stored?.turn === timing.turn && isEqual(stored)) return undefined;
    for (const [position, passed] of this.#passed) {
      if (!isEqual(passed)) continue;
      this.#checkDistinct(call, passed);
      this.#passed.delete(position);
      return position;
    }
    for (; stored && stored.turn !== timing.turn && !isEqual(stored); stored = next())
      this.#passed.set(positions.task++, stored);
    if (stored) this.#checkDistinct(call, stored);
    return undefined;
  }

  /** Without arguments, nothing shows which branch now makes a call that followed a passed task. */
  #checkDistinct(call: Call, { turn = "" }: StoredCall): void {
    const followsPassedTask = this.#passed.has(Number(/^task(\d+)$/.exec(turn)?.[1]));
    if (followsPassedTask && call.args.length === 0) this.#problems.fail("replay-order-changed", call);
  }
}
