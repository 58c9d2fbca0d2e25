import type { TaskAttempt } from "../scope/task-attempt.ts";
import { canSeeTicks } from "../scope/ticks.ts";
import { isFromEarlierRelease } from "./old-steps/earlier-rules.ts";

/** Whether the rules that rely on ticks apply to the attempt. A step keeps the rules of the release that began it. */
export function followsTicks(attempt: TaskAttempt): boolean {
  return canSeeTicks && !isFromEarlierRelease(attempt);
}

/** Whether the function's return waits for the tasks that it has started. */
export function awaitsStartedTasks(attempt: TaskAttempt): boolean {
  return attempt.isWorkflowFunction && followsTicks(attempt);
}
