/**
 * The engine cannot see a plain `fetch` or timer, so it may suspend a task in the middle of one. The task's code then continues,
 * and reveals that with its next call or its end. This is logged, which wakes the parent, and the replay waits long enough.
 */
import type { AwaitedChildren, Wait } from "../../checkpoint/decode-stored-interrupts.ts";
import type { Interrupt } from "../../graph/nodes/node-context.ts";
import { hash } from "../../util/string-hash.ts";
import type { ChildLog } from "../../waits/children/child-log.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { ChildLogWriter } from "./child-log-writer.ts";

const minGraceMs = 100;
const maxGraceMs = 600_000;

export function listAwaitedChildren(interrupts: readonly Interrupt[]): AwaitedChildren[] {
  return interrupts.flatMap(({ wait }) => (wait as Wait | undefined)?.children ?? []);
}

/** Applies what earlier executions of the task have logged. */
export function restoreGrace(attempt: TaskAttempt, { state }: ChildLog): void {
  if (state.graceByTask.size > 0)
    attempt.graceMs = Math.max(attempt.graceMs, state.graceByTask.get(hash(attempt.firstTaskId)) ?? 0);
}

/** Call this as the task is suspended with `interrupts`. */
export function watchUntrackedWork(
  attempt: TaskAttempt,
  interrupts: readonly Interrupt[],
  writer: ChildLogWriter,
): void {
  const awaited = listAwaitedChildren(interrupts);
  if (awaited.length === 0) return;
  // A signal that is first read after the run has ended is aborted, although nothing was cancelled.
  const { signal } = attempt;
  const { clock } = attempt.options.scope.ports;
  const idleSinceMs = clock.monotonicMs() - attempt.graceMs;
  attempt.onContinued = () => {
    attempt.onContinued = () => undefined;
    const elapsedMs = clock.monotonicMs() - idleSinceMs;
    if (elapsedMs >= maxGraceMs || signal.aborted) return;
    const graceMs = Math.min(maxGraceMs, Math.ceil(minGraceMs + 2 * elapsedMs));
    // A report that is lost is repeated after the parent's next wake, which `readChildWaitDueMs` schedules.
    writer
      .reportContinued(awaited, { type: "continued", task: hash(attempt.firstTaskId), graceMs })
      .catch(() => undefined);
  };
}
