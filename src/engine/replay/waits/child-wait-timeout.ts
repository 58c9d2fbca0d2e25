/** Stops the timeouts of a function, and of those around it, while they can do nothing but wait for children. */
import type { TaskAttempt } from "../../scope/task-attempt.ts";

export class ChildWaitTimeout {
  readonly #attempt: TaskAttempt;
  readonly #outer: ChildWaitTimeout | undefined;
  readonly #isOnlyWaiting: (waitingCallCount: number) => boolean;
  /** The function's running tasks and subgraphs that only wait, each with the number of its attempts that do. */
  readonly #waitingCalls: Map<object, number> = new Map();
  #isWaiting = false;
  #resume: (() => void) | undefined;

  constructor(
    attempt: TaskAttempt,
    outer: ChildWaitTimeout | undefined,
    isOnlyWaiting: (waitingCallCount: number) => boolean,
  ) {
    this.#attempt = attempt;
    this.#outer = outer;
    this.#isOnlyWaiting = isOnlyWaiting;
  }

  update(): void {
    const isWaiting = this.#isOnlyWaiting(this.#waitingCalls.size);
    if (isWaiting === this.#isWaiting) return;
    const attempt = this.#attempt;
    this.#isWaiting = isWaiting;
    this.#resume?.();
    this.#resume = isWaiting ? attempt.timeout?.pause?.() : undefined;
    // The nodes of a subgraph are one call.
    const call = attempt.parent ? attempt : (attempt.options.scope.parentTask ?? attempt);
    if (this.#outer) this.#outer.#count(call, isWaiting ? 1 : -1);
  }

  #count(call: object, change: number): void {
    const count = (this.#waitingCalls.get(call) ?? 0) + change;
    if (count > 0) this.#waitingCalls.set(call, count);
    else this.#waitingCalls.delete(call);
    this.update();
  }
}
