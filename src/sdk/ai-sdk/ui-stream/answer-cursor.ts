/** The event ID of a chat stream: how much of an answer the client has. It is valid at any replica. */
import { invalid } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";

/** A nested agent's call whose approval card awaits its result. The conversation has no record of it. */
export interface NestedCall {
  readonly approvalId: string;
  readonly toolCallId: string;
  readonly approved: boolean;
}

export interface AnswerCursor {
  readonly answerId: string;
  /** The number of finished steps. */
  readonly steps: number;
  readonly nestedCalls: readonly NestedCall[];
}

export function writeAnswerCursor({ answerId, steps, nestedCalls }: AnswerCursor): string {
  return encodeURIComponent(JSON.stringify([answerId, steps, ...nestedCalls]));
}

/** Throws `InvalidArgument`. */
export function readAnswerCursor(id: string): AnswerCursor {
  const [answerId, steps, ...nestedCalls] = parseList(id);
  if (typeof answerId === "string" && typeof steps === "number" && nestedCalls.every(isNestedCall))
    return { answerId, steps, nestedCalls };
  throw invalid("Last-Event-ID", "is not a valid event ID; pass the ID of the last event received");
}

function parseList(id: string): unknown[] {
  try {
    return [JSON.parse(decodeURIComponent(id))].flat();
  } catch {
    return [];
  }
}

function isNestedCall(value: unknown): value is NestedCall {
  return isObject(value) && typeof value.approvalId === "string" && typeof value.toolCallId === "string";
}
