/** A retry continues the children that failed the run or were cancelled with it, so what they have done counts like its own work. */

import type { Ports } from "../../../ports.ts";
import { isHaltedRun } from "../../../run/errors/halting-refusals.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { ChildLog } from "../../../storage/waits/children/child-log.ts";
import type { Child } from "../../../storage/waits/children/child-log-state.ts";

/** Iterates over the descendants that a retry of `parent` would continue. It reads no state, which a child's rule may forbid. */
export async function* eachContinuedChild(
  saver: Saver,
  ports: Ports,
  parent: RunRecord,
): AsyncGenerator<RunRecord, void> {
  const log = await ChildLog.open(saver, { threadId: parent.spec.threadId, runId: parent.spec.runId }, ports);
  // The children of a halted run keep working. Those of any other ended run are about to be cancelled.
  const isCancelling = !isHaltedRun(parent);
  for (const child of log.state.children.filter((child) => isStoppedWithParent(child, isCancelling))) {
    const run = await saver.getRun(log.idOf(child), { omitInput: true });
    if (!run || run.state.status === "succeeded") continue;
    yield run;
    yield* eachContinuedChild(saver, ports, run);
  }
}

function isStoppedWithParent({ start, end, cancelled, isUncaught }: Child, isCancelling: boolean): boolean {
  if (cancelled === "call" || end?.status === "succeeded") return false;
  if (cancelled === "cascade" || isUncaught || end?.timedOutWithParent) return true;
  return !end && !start.detached && isCancelling;
}
