import type { Interrupt } from "../../graph/nodes/node-context.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";

/**
 * Calls `wake` at the end of a sleep, and returns a function that cancels that. A stored run needs the timer only while other work
 * keeps it in memory. Any other run has nothing else, so its timer keeps the process alive and ends early if the attempt is aborted.
 */
export function setSleepTimer(attempt: TaskAttempt, untilMs: number, wake: () => void): () => void {
  const { ports, waits } = attempt.options.scope;
  const signal = waits ? undefined : attempt.signal;
  const onDue = () => {
    cancel();
    wake();
  };
  const delayMs = signal?.aborted ? 0 : Math.max(0, untilMs - ports.clock.wallMs());
  const cancelTimer = ports.timers.after(delayMs, onDue, { keepAlive: !waits });
  const cancel = () => {
    cancelTimer();
    signal?.removeEventListener("abort", onDue);
  };
  signal?.addEventListener("abort", onDue);
  return cancel;
}

/**
 * Returns when a paused task can start again without the run having paused. That is only if it waits for nothing but retries in this
 * graph, because other waits and subgraphs continue from what a pause stores.
 */
export function findRetryDueMs({ root }: TaskAttempt, interrupts: readonly Interrupt[]): number | undefined {
  const areRetries = interrupts.every(({ id, wait }) => wait?.retry && id.startsWith(`${root.taskId}!`));
  return areRetries && interrupts.length > 0 ? Math.min(...interrupts.map(({ wait }) => wait!.untilMs!)) : undefined;
}
