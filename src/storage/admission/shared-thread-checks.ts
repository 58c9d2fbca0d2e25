/** What a thread that several runs share must check before it accepts another. */

import type { Ids } from "../../ports.ts";
import type { RunSpec } from "../../run/run-record.ts";
import { liveRuns } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { type HeldRun, HeldRunQueue } from "../waits/held/held-run-queue.ts";

/** Throws `ResourceExhausted` if the thread could not hold this run. It counts the runs that may yet be held too. */
export async function checkRoomToHold(saver: Saver, { runId, threadId }: RunSpec, ids: Ids): Promise<void> {
  const arriving: HeldRun[] = [];
  for await (const { spec, ticket } of liveRuns(saver, threadId, { omitInput: true }))
    if (spec.holdable && !spec.chain) arriving.push({ runId: spec.runId, ticket });
  const error = await new HeldRunQueue(saver, threadId, ids).findRefusal([...arriving, { runId }]);
  // A repeated submission gets its run.
  if (error && !(await saver.getRun(runId, { omitInput: true }))) throw error;
}
