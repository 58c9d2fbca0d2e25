/** Recognizes approvals and requests for staff by an interrupt's value, which is all that subgraphs and children pass on. */
import { isObject } from "../request/field-validators.ts";

/** Whether the value of an interrupt is an agent's `ApprovalRequest`. */
export function isApprovalRequest(value: unknown): boolean {
  if (!isObject(value) || value.type !== "approval") return false;
  return /^(approver,)?input,tool,toolCallId,type$/.test(Object.keys(value).sort().join());
}

const staffQuestionType = "agentmatic:staff-question";

/**
 * Wraps the value of an interrupt so that only staff can answer it. `runHandler`, `chatHandler` and the URL client show an end
 * user only that the run waits. Staff read the value as `question`.
 *
 * @example
 * ```ts
 * const isApproved = ctx.interrupt(forStaff(`Pay ${total}?`), { schema: z.boolean() });
 * ```
 */
export function forStaff<Question>(question: Question): {
  readonly type: "agentmatic:staff-question";
  readonly question: Question;
} {
  return { type: staffQuestionType, question };
}

/** Whether end users may not answer an interrupt: an agent's staff approval, or a value that `forStaff` has wrapped. */
export function isStaffRequest({ value }: { readonly value: unknown }): boolean {
  return isStaffApproval({ value }) || (isObject(value) && value.type === staffQuestionType);
}

export function isStaffApproval({ value }: { readonly value: unknown }): boolean {
  return isObject(value) && value.approver === "staff" && isApprovalRequest(value);
}
