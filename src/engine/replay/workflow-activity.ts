/** Follows what the functions of workflows do in this process, so that `StallWatch` can tell a busy limiter from a lost lock. */
import type { TaskAttempt } from "../scope/task-attempt.ts";

const outcomesByNode: WeakMap<object, { count: number }> = new WeakMap();
/** The functions that are executing a task. Only the times of one clock can be compared. */
const busyByClock: WeakMap<object, Set<WorkflowActivity>> = new WeakMap();
/** Workflows may share a limiter, so its progress counts for all of them. */
let limiterProgressCount = 0;

/** The activity of one function. */
export class WorkflowActivity {
  /** All functions of a workflow share this object. */
  readonly #outcomes: { count: number };
  readonly #busy: Set<WorkflowActivity>;
  /** Since when the function may have had a place in a limiter, on the monotonic clock. */
  #sinceMs: number;
  #runningTaskCount = 0;

  constructor({ options: { task, scope } }: TaskAttempt, openedMs: number) {
    const { clock } = scope.ports;
    if (!outcomesByNode.has(task.node)) outcomesByNode.set(task.node, { count: 0 });
    if (!busyByClock.has(clock)) busyByClock.set(clock, new Set());
    this.#outcomes = outcomesByNode.get(task.node)!;
    this.#busy = busyByClock.get(clock)!;
    this.#sinceMs = openedMs;
  }

  /** Changes whenever a run of the workflow progresses. */
  get progressCount(): number {
    return this.#outcomes.count + limiterProgressCount;
  }

  /** Whether a task is executing in a run of this workflow, or in another that may have entered a shared limiter by that time. */
  hasTaskAhead(stalledSinceMs: number): boolean {
    return [...this.#busy].some((each) => each.#outcomes === this.#outcomes || each.#sinceMs <= stalledSinceMs);
  }

  onTaskStart(): void {
    if (this.#runningTaskCount++ === 0) this.#busy.add(this);
  }

  onTaskEnd(): void {
    if (--this.#runningTaskCount === 0) this.#busy.delete(this);
  }

  /** Call this when the function gets an outcome that was not stored before. */
  onNewOutcome(): void {
    this.#outcomes.count++;
  }

  /** Call this when the function makes a call in reaction to the outcome of another run, as it does when a limiter passes on a slot. */
  onLimiterProgress(): void {
    limiterProgressCount++;
    this.#sinceMs = Number.NEGATIVE_INFINITY;
  }
}
