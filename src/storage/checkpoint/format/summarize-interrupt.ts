/** What an interrupt waits for, in few words. An answer stores this, because its task's next pause replaces the interrupt. */
import type { RunWaitView } from "../../../run/api/run-tasks-api.ts";
import { isApprovalRequest } from "../../../run/chat/approval-request.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { toJson } from "../codec/to-lossy-json.ts";

export type InterruptSummary = Pick<RunWaitView, "kind" | "signal" | "question">;

interface SummarizedInterrupt {
  readonly id: string;
  readonly value?: unknown;
  readonly wait?: { readonly kind: string; readonly signal?: string; readonly retry?: true } | undefined;
}

const maxQuestionChars = 120;

export function summarizeInterrupt({ id, value, wait }: SummarizedInterrupt): InterruptSummary {
  if (wait?.kind === "signal") return { kind: "signal", signal: wait.signal };
  if (id.endsWith("|__start__!0")) return { kind: "start" };
  if (wait?.retry) return { kind: "retry" };
  if (wait && wait.kind !== "deadline") return { kind: wait.kind as InterruptSummary["kind"] };
  if (value === undefined) return { kind: "question" };
  const text = toQuestionText(value);
  const question = text.length > maxQuestionChars ? `${text.slice(0, maxQuestionChars).toWellFormed()}…` : text;
  return { kind: "question", question };
}

function toQuestionText(value: unknown): string {
  if (!isObject(value)) return typeof value === "string" ? value : JSON.stringify(toJson(value));
  if (isApprovalRequest(value)) return `Approve ${value.tool}?`;
  return "question" in value ? toQuestionText(value.question) : JSON.stringify(toJson(value));
}
