/**
 * Lets a woken workflow consume further signals from its mailbox without pausing, since a pause costs a wake-up and a replay. The workflow
 * stores the same `resume` write as a wake-up would, and then repeats the wait, which finds its signal in that write.
 */
import type { Interrupt } from "../../graph/nodes/node-context.ts";
import { buildInterruptWrite } from "../../records/checkpoints/pending-writes.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { isFromEarlierRelease } from "../old-steps/earlier-rules.ts";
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
