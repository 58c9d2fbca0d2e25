/** Counts what the runs of one workflow do in this process, so that `StallWatch` can tell a busy limiter from a lost lock. */
import type { TaskAttempt } from "../scope/task-attempt.ts";

const activityByNode: WeakMap<object, WorkflowActivity> = new WeakMap();
/** Workflows may share a limiter, so its progress counts for all of them. */
let limiterProgressCount = 0;

export function activityOf({ options: { task } }: TaskAttempt): WorkflowActivity {
  if (!activityByNode.has(task.node)) activityByNode.set(task.node, new WorkflowActivity());
  return activityByNode.get(task.node)!;
}

export class WorkflowActivity {
  runningTaskCount = 0;
  #outcomeCount = 0;

  /** Changes whenever a run progresses. */
  get progressCount(): number {
    return this.#outcomeCount + limiterProgressCount;
  }

  /** Call this when a run gets an outcome that was not stored before. */
  onNewOutcome(): void {
    this.#outcomeCount++;
  }

  /** Call this when a run makes a call in reaction to the outcome of another run, as it does when a limiter passes on a slot. */
  onLimiterProgress(): void {
    limiterProgressCount++;
  }
}
