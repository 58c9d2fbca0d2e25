/** What input or a state update is told about the pause on its thread. */

import { AgentmaticError } from "../../../errors.ts";
import { isStaffApproval } from "../../../run/chat/approval-request.ts";
import { isChildQuestion } from "../../../run/child-ids.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import { pendingInterrupts } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { StoredCheckpoint } from "../../checkpoint/saver.ts";
import { blocksInput, pendingWaits, type WaitInterrupt } from "../pending-waits.ts";

/** New input replaces a child's unanswered question like any other, unless it is for staff, or the step has another wait. */
export function asksOnlyForChildren(step: StoredCheckpoint): boolean {
  const questions = pendingInterrupts(step).filter(({ id }) => isChildQuestion(id));
  const waits = pendingWaits(step).filter(blocksInput);
  return questions.length > 0 && !questions.some(isStaffApproval) && waits.every(({ wait }) => wait.children);
}

export function waitingError({ kind, threadId }: RunSpec, blocking: WaitInterrupt, pausedId: string): AgentmaticError {
  const { node, wait } = blocking;
  const place = node === "__start__" ? "for a delayed run to start" : `in "${node}"`;
  const reason = isStaffApproval(blocking) ? "for a staff approval that this run would discard" : place;
  const fix = kind === "update" ? "invoke it with new Command({ update })" : 'pass whenBusy: "hold" or "interrupt"';
  const text = `Thread ${threadId} is waiting ${reason}. Cancel run ${pausedId}, or ${fix}.`;
  return new AgentmaticError("ThreadBusy", text, { details: { waiting: wait.kind } });
}
