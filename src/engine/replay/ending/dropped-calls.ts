/**
 * Decides which calls stay pending when a workflow's run pauses. The function is then dropped where it waits, and its `catch` and `finally`
 * blocks run only in the replay that gets past them.
 *
 * A task still throws the pause, because a limiter that runs share must get its slot back. Nodes, tasks, tools and turns always unwind,
 * because they may hold connections.
 *
 * A running task may await a dropped call through an async helper, which the engine cannot see, and would then keep a question back for
 * ever. A question unwinds the function anyway, so the dropped calls throw too once the tasks have had some time.
 */
import { needsAnswer } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { type Interrupt, isGraphInterrupt } from "../../graph/nodes/node-context.ts";
import { InfrastructureError } from "../../journal/infrastructure-error.ts";
import { InvalidResumeValue } from "../../records/requests/resume-validation.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { isCurrentTick, joinTick } from "../../scope/ticks.ts";
import type { Call } from "../call.ts";
import type { KernelState } from "../kernel-state.ts";

/** The tick in which a workflow's dropped calls have thrown, and what they threw. */
const unwindings: WeakMap<TaskAttempt, { readonly tick: number; readonly thrown: unknown }> = new WeakMap();

/** Call this just before the dropped calls of the workflow's function throw. */
export function noteUnwinding(attempt: TaskAttempt, thrown: unknown): void {
  unwindings.set(attempt, { tick: joinTick(), thrown });
}

/** Returns the pause that this task is reacting to, if any. Its fallback or its own error must not become its outcome. */
export function findUnwinding({ parent }: TaskAttempt): { readonly thrown: unknown } | undefined {
  const unwinding = parent && unwindings.get(parent.root);
  return unwinding && isCurrentTick(unwinding.tick) ? { thrown: unwinding.thrown } : undefined;
}

export function isQuestion(thrown: unknown): boolean {
  return isGraphInterrupt(thrown) ? thrown.interrupts.some(needsAnswer) : isPause(thrown);
}

/** Whether the call stays pending instead of throwing `closedBy`, the exception that has closed its function. */
export function isDropped(kernel: KernelState, call: Call, closedBy: unknown, isHandingOff: boolean): boolean {
  const { attempt, open } = kernel;
  // A task that awaits the call has to unwind.
  if (!attempt.isWorkflowFunction || call.awaitingTasks) return false;
  // A change of residency also hands a run off, but the process and its limiters then go on.
  const isWorkerClosing = attempt.options.scope.drainLeftMs?.() !== undefined;
  if (isWorkerClosing && (isHandingOff || closedBy instanceof InfrastructureError)) return true;
  if (!isPause(closedBy) || unwindings.has(attempt)) return false;
  const { kind } = call.request;
  return kind === "wait" || (kind === "subgraph" && areOnlyWaits(open.paused.get(call) ?? []));
}

/** An invalid answer leaves the run paused too. */
export function isPause(thrown: unknown): boolean {
  return isGraphInterrupt(thrown) || thrown instanceof InvalidResumeValue;
}

/** A subgraph that has stopped at a breakpoint has no interrupts. */
function areOnlyWaits(interrupts: readonly Interrupt[]): boolean {
  const isChildQuestion = (id: string) => id.includes("/child-");
  const isWait = ({ id, wait }: Interrupt) =>
    wait ? !wait.retry && (wait.kind !== "deadline" || wait.race !== undefined) : isChildQuestion(id);
  return interrupts.length > 0 && interrupts.every(isWait);
}
