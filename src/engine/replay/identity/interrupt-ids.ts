/** Derives the IDs of interrupts from their calls. */
import type { Slot } from "../../records/calls/slot.ts";
import { interruptId } from "../../records/requests/resume-values.ts";
import type { RunScope } from "../../scope/run-scope.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import type { CallRequest } from "./call-request.ts";

export interface InterruptLocation {
  /** Where the interrupt was in the first attempt of its parent task. */
  readonly first: { readonly taskId: string; readonly index: number };
  readonly taskId: string;
  /** The position of this interrupt among the task's interrupts. */
  readonly index: number;
  readonly scope: RunScope;
}

/**
 * An interrupt's ID starts with that of the task whose `ctx` raised it. A fork or a state update can then still deliver the
 * answer, although it restarts the task's durable calls. `offset` numbers the interrupts of one call.
 */
export function locateInterrupt(
  { contextOwner }: Pick<CallRequest, "contextOwner">,
  caller: TaskAttempt,
  slot: Slot,
  offset = 0,
): InterruptLocation {
  const locate = (contextId: string, callerId: string) => {
    const path = callerId.slice(contextId.length) + (typeof slot === "string" ? `/${slot}` : "");
    return { taskId: contextId + (path && `!${path}`), index: (typeof slot === "string" ? 0 : slot) + offset };
  };
  const first = locate(contextOwner.firstTaskId, caller.firstTaskId);
  return { scope: caller.options.scope, first, ...locate(contextOwner.taskId, caller.taskId) };
}

/** An interrupt that was resumed in the first attempt of its parent task keeps that ID, and is not raised again. */
export function resolveInterruptId({ scope, first, taskId, index }: InterruptLocation, offset = 0): string {
  const firstId = interruptId(first.taskId, first.index + offset);
  return scope.resumeValues.has(firstId) ? firstId : interruptId(taskId, index + offset);
}
