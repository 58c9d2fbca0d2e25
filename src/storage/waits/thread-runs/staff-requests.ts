/**
 * Decides what new input does to the staff approvals at which its thread is paused. The next turn asks again if it can.
 * Otherwise the input is held until staff has answered, or rejected if it may not be held.
 */

import { isStaffApproval } from "../../../run/chat/approval-request.ts";
import { isChildQuestion } from "../../../run/child-ids.ts";
import type { RunRecord, RunSpec } from "../../../run/run-record.ts";
import { hasSameAuthority } from "../../../run/same-authority.ts";
import { liveRuns, type RunStore } from "../../../run/store/run-store-interface.ts";
import { pendingInterrupts, readInterrupts } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { StoredCheckpoint } from "../../checkpoint/saver.ts";
import type { WaitInterrupt } from "../pending-waits.ts";

type Step = Pick<StoredCheckpoint, "writes">;

/** Returns a request for staff that the input of `next` would discard, as a wait for an answer. */
export function findBlockingStaffRequest(next: RunSpec, paused: RunSpec, step: Step): WaitInterrupt | undefined {
  const pending = listStaffRequestIds(step);
  if (pending.size === 0) return undefined;
  const mayRepeat = hasSameAuthority(next, paused);
  const request = step.writes
    .filter(({ kind }) => kind === "interrupt")
    .flatMap((write) => readInterrupts(write).filter(({ id }) => !mayRepeat || !isToolTaskInterrupt(write.taskId, id)))
    .find(({ id }) => pending.has(id));
  return request && { wait: { kind: "deadline" }, ...request };
}

/** Whether a run that pauses at this step must keep its thread, because the next input would discard a request for staff. */
export async function mustWaitForStaff(store: RunStore, { spec }: RunRecord, step: Step): Promise<boolean> {
  if (listStaffRequestIds(step).size === 0) return false;
  let next: RunRecord | undefined;
  for await (const run of liveRuns(store, spec.threadId, { omitInput: true }))
    if (run.spec.runId !== spec.runId && run.ticket < (next?.ticket ?? Number.POSITIVE_INFINITY)) next = run;
  return next?.spec.kind === "input" && findBlockingStaffRequest(next.spec, spec, step) !== undefined;
}

/** A child's questions come with a wait, which holds input or else has them asked again. */
function listStaffRequestIds(step: Step): Set<string> {
  const requests = pendingInterrupts(step).filter((each) => isStaffApproval(each) && !isChildQuestion(each.id));
  return new Set(requests.map(({ id }) => id));
}

/**
 * Whether the interrupt is the first that a `Send` task raised itself, so that the tool has yet to start. Repeating a call
 * that has got further, such as a sub-agent's, would repeat its finished work.
 */
export function isToolTaskInterrupt(taskId: string, interruptId: string): boolean {
  return /#\d+$/.test(taskId) && interruptId === `${taskId}!0`;
}
