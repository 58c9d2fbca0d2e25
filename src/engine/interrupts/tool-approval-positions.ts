/**
 * Records which interrupts asked for a tool approval. Interrupts are identified by their position in a task, and a deploy
 * that changes an approval setting shifts those positions. The record keeps each answer with the request it was meant for.
 */

import { readInterrupts, readResumeValues } from "../../checkpoint/decode-stored-interrupts.ts";
import type { TaskWrites } from "../../checkpoint/saver.ts";
import { AgentmaticError } from "../../errors.ts";
import { isObject } from "../../run/request/field-validators.ts";

/** The position of an approval that a deploy added after the tool had raised interrupts of its own. */
export const lateApprovalIndex = 1_000_000;

/** Whether the value of an interrupt is an agent's `ApprovalRequest`. */
export function isApprovalRequest(value: unknown): boolean {
  if (!isObject(value) || value.type !== "approval") return false;
  return /^(approver,)?input,tool,toolCallId,type$/.test(Object.keys(value).sort().join());
}

export function isStaffApproval({ value }: { readonly value: unknown }): boolean {
  return isObject(value) && value.approver === "staff" && isApprovalRequest(value);
}

export function staffOnlyError(): AgentmaticError {
  const text = "Only staff can answer this approval request. Wait for their decision.";
  return new AgentmaticError("PermissionDenied", text, { details: { field: "resume", reason: "staff-approval" } });
}

/** Maps the ID of each open or answered interrupt to whether it asked for an approval. */
export function collectApprovals(writes: readonly TaskWrites[]): Map<string, boolean> {
  const approvals = new Map<string, boolean>();
  for (const write of writes) {
    if (write.kind === "interrupt") {
      for (const { id, value } of readInterrupts(write)) approvals.set(id, isApprovalRequest(value));
    } else if (write.kind === "resume") {
      for (const { id, approval } of readResumeValues(write)) if (approval !== undefined) approvals.set(id, approval);
    }
  }
  return approvals;
}
