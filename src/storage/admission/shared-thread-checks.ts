/** What a thread that several runs share must check before it accepts another. */

import { AgentmaticError } from "../../errors.ts";
import type { Ids } from "../../ports.ts";
import type { RunSpec } from "../../run/run-record.ts";
import { liveRuns } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { type HeldRun, HeldRunQueue } from "../waits/held/held-run-queue.ts";

/** Enough records to include a submission. An answer may come from another user. */
const maxRecordsToCompare = 20;

/** Throws `ResourceExhausted` if the thread could not hold this run. It counts the runs that may yet be held too. */
export async function checkRoomToHold(saver: Saver, { runId, threadId }: RunSpec, ids: Ids): Promise<void> {
  const arriving: HeldRun[] = [];
  for await (const { spec, ticket } of liveRuns(saver, threadId, { omitInput: true }))
    if (spec.holdable && !spec.chain) arriving.push({ runId: spec.runId, ticket });
  const error = await new HeldRunQueue(saver, threadId, ids).findRefusal([...arriving, { runId }]);
  // A repeated submission gets its run.
  if (error && !(await saver.getRun(runId, { omitInput: true }))) throw error;
}

/** Erasure deletes whole threads, so erasing one user of a shared key would delete the runs of the others. */
export async function checkKeyUser(saver: Saver, { threadId, user }: RunSpec): Promise<void> {
  const records = await saver.listRuns({ threadId, limit: maxRecordsToCompare, omitInput: true, strict: false });
  const earlier = records.find(({ spec }) => spec.kind === "input");
  if (!earlier || earlier.spec.user === user) return;
  const text =
    "user: all runs of a key must have the same user, or none, because erasing a user deletes them all. If several people submit for one account, pass the person in the input instead: submit({ ...input, requestedBy: user }, { tenant }). In ctx.submit, also pass user: null.";
  throw new AgentmaticError("InvalidArgument", text, { details: { field: "user", reason: "key-has-other-user" } });
}
