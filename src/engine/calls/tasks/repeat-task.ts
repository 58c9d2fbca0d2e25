/**
 * Runs the function of a finished task again, for the part of its result that could not be stored, such as a client or a key. The calls
 * inside it get their stored outcomes, so no finished work is repeated.
 */
import { runInContext } from "../../graph/nodes/node-context.ts";
import { type Slot, slotOfId } from "../../records/calls/slot.ts";
import type { StoredCall } from "../../records/calls/stored-call.ts";
import { replayOf } from "../../replay/replay.ts";
import { runFunction } from "../../replay/run-function.ts";
import { TaskAttempt } from "../../scope/task-attempt.ts";

export interface RepeatableTask {
  readonly name: string;
  readonly slot: Slot;
  /** The task's own calls by slot. Only a repetition in a later superstep needs them, because a commit drops their records. */
  readonly calls?: Readonly<Record<string, StoredCall>>;
}

/** Call this at the end of the task's function, and store the description with its result. */
export function describeTask({ taskId, options }: TaskAttempt, outlastsSuperstep: boolean): RepeatableTask {
  const { task, within, calls } = options;
  const ids = outlastsSuperstep ? calls.storedInside(taskId) : [];
  const inner = Object.fromEntries(ids.map((id) => [id.slice(taskId.length + 1), calls.stored(id)!]));
  return { name: task.node.name, slot: within!.slot, ...(ids.length > 0 && { calls: inner }) };
}

export async function repeatTask<Value>(
  caller: TaskAttempt,
  { name, slot, calls: inner = {} }: RepeatableTask,
  run: () => Value,
): Promise<Awaited<Value>> {
  const { scope, location, task, calls, trace, createContext, previous } = caller.options;
  const id = `${caller.taskId}/${slot}`;
  for (const [innerSlot, call] of Object.entries(inner))
    if (!calls.stored(`${id}/${innerSlot}`)) calls.rememberCopy(`${id}/${innerSlot}`, call);
  const attempt = new TaskAttempt({
    ...{ scope, location, calls, trace, createContext, previous },
    task: { id, node: { name }, path: task.path, ...(task.index !== undefined && { index: task.index }) },
    within: { node: task.node.name, slot, attempt: caller },
    retryAttempt: 1,
  });
  return (await runFunction(attempt, () => runInContext(attempt.context, run))) as Awaited<Value>;
}

/** Returns the result that a task with an `id` would get from the store, without making the call. */
export function findTaskResult(caller: TaskAttempt, name: string, id: string): unknown {
  const { log } = replayOf(caller);
  return log.findResult(log.currentSlot(slotOfId(["task", name], id)));
}
