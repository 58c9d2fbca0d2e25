/**
 * A pause costs a second run and a replay, so a woken workflow takes the further signals that are already in its inbox without one.
 * It stores the same `resume` write as a wake run, and then makes the call again, which finds its signal there.
 */
import type { Interrupt } from "../graph/nodes/node-context.ts";
import { buildInterruptWrite } from "../records/checkpoints/pending-writes.ts";
import { isFromEarlierRelease } from "../scope/is-from-earlier-release.ts";
import type { TaskAttempt } from "../scope/task-attempt.ts";
import { maySkipPause } from "./short-sleeps.ts";

/**
 * Resolves once the wait has its signal, or has turned out to have none. Returns undefined if the function must pause instead. A
 * subgraph always pauses, because its resume values are stored with its parent's task.
 */
export function takeQueuedSignal(attempt: TaskAttempt, raised: Interrupt): Promise<void> | undefined {
  const { scope, location, task } = attempt.options;
  const { ns, checkpointId } = location;
  if (ns !== "" || !scope.waits?.hasQueuedSignal(raised.wait!.signal!)) return undefined;
  if (!maySkipPause(attempt) || isFromEarlierRelease(attempt)) return undefined;
  return scope.waits.takeQueuedSignal(
    buildInterruptWrite({ ns, checkpointId, taskId: task.id, path: task.path }, [raised]),
  );
}
