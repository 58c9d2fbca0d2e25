/**
 * An old step is one that positional replay began, as releases up to 0.6 did by default. Its records cannot be converted: a call in
 * flight has none, and its idempotency key, interrupt ID, namespace and child all derive from its position. So the step keeps its old
 * slots until it ends, and this folder reads them.
 */
import { isDone } from "../../../storage/checkpoint/commit-types.ts";
import { readInterrupts, readLeadingCalls } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { TaskWrites } from "../../../storage/checkpoint/saver.ts";
import { startsWithNamedSlot } from "../../records/calls/slot.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { isOldTaskSlot } from "./old-slots.ts";

const oldStepByNode: WeakMap<TaskAttempt, boolean> = new WeakMap();

export function isOldStep({ root }: TaskAttempt): boolean {
  const { scope, location, calls } = root.options;
  if (location.fresh || !scope.journal.persists) return isWithinOldStep(root);
  if (!oldStepByNode.has(root)) {
    const isOld = hasOldRecords(root.taskId, calls.failureTracker.pendingWrites, calls.storedInside(root.taskId));
    oldStepByNode.set(root, isOld ?? (location.isPositional === true || isWithinOldStep(root)));
  }
  return oldStepByNode.get(root)!;
}

/** The earlier release may have run this subgraph's tasks without storing a checkpoint, so they keep their old keys too. */
function isWithinOldStep({ outer, options }: TaskAttempt): boolean {
  return outer !== undefined && options.location.plan.replay !== "named" && isOldStep(outer);
}

/**
 * Returns the attempt whose idempotency key a `ctx` gives. That is the calling task. In an old step it is the owner of the `ctx`,
 * unless the task or one around it has an `id`, or a graph around it has `replay: "strict"`.
 */
export function findKeyOwner(contextOwner: TaskAttempt): TaskAttempt {
  const { caller } = contextOwner;
  if (caller === contextOwner || !isOldStep(caller)) return caller;
  for (let each: TaskAttempt | undefined = caller; each; each = each.outer) {
    const { within, location } = each.options;
    const hasId = each.root === caller.root && String(within?.slot).startsWith("id-");
    if (hasId || location.plan.replay === "strict") return caller;
  }
  return contextOwner;
}

/** Returns undefined if the node has no records. They take precedence, since a deploy to 0.6 may have changed the mode. */
export function hasOldRecords(
  taskId: string,
  writes: readonly TaskWrites[],
  callIds: readonly string[] = writes.flatMap((write) =>
    isDone(write) && write.taskId.startsWith(`${taskId}/`) ? write.taskId : [],
  ),
): boolean | undefined {
  const write = writes.find((each) => each.kind === "interrupt" && each.taskId === taskId);
  const signatures = (write ? readInterrupts(write) : []).map(({ signature }) => signature ?? {});
  const paused = signatures.flatMap((signature) => Object.keys(readLeadingCalls(signature)[taskId] ?? {}));
  const finished = callIds.map((id) => id.slice(taskId.length + 1));
  if ([...paused, ...finished].some(startsWithNamedSlot)) return false;
  // Every interrupt has a signature, even an approval. Only positional replay has put a turn into it.
  const isOld = paused.length > 0 || signatures.some((each) => "turn" in each) || finished.some(isOldTaskSlot);
  return isOld || undefined;
}
