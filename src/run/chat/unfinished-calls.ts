/**
 * Records what is known about the tool calls that had no result when new input replaced their turn.
 *
 * A call that awaits staff outlives its turn. Providers accept a result only directly after its call, so the last response
 * of each later turn repeats the call. The repetition runs under the original task's ID, and so raises the same interrupt.
 */
import { hash } from "../../util/string-hash.ts";

/** A tool call that waits for a decision by staff. */
export interface StaffRequest {
  readonly toolCallId: string;
  /** The task that first asked. */
  readonly taskId: string;
  /** When the request times out, in Unix milliseconds. */
  readonly untilMs?: number;
  /** The hash of the tool's input schema when it first asked. */
  readonly schemaHash?: string;
  /** The run whose `context` the tool gets, if a later turn has had another. */
  readonly contextRunId?: string;
}

/** A tool call whose turn ended before it had a result. Without such a record, the call may or may not have run. */
export type UnfinishedCall =
  | { readonly toolCallId: string; readonly status: "not-executed" }
  /** The call ran a sub-agent, which stopped when it needed approval for `tool`. */
  | { readonly toolCallId: string; readonly status: "stopped-at-approval"; readonly tool: string }
  | (StaffRequest & { readonly status: "awaiting-staff" })
  /** Staff answered a repetition. Its `output` is kept here too, because regenerating that turn removes it. */
  | { readonly toolCallId: string; readonly status: "decided"; readonly taskId: string; readonly output?: unknown };

export interface CallPart {
  readonly type: string;
  readonly toolCallId?: string;
  readonly output?: unknown;
  readonly providerOptions?: Readonly<Record<string, Readonly<Record<string, unknown>>>> | undefined;
}

/** The part of an `AgentMessage` that the engine needs. */
export interface CallMessage {
  readonly id?: string;
  readonly role: string;
  readonly content: readonly CallPart[];
  readonly unfinishedCalls?: readonly UnfinishedCall[];
  readonly repeatedCalls?: readonly StaffRequest[];
}

/** Whether the message only repeats calls, because its turn was stopped or failed before the model had answered. */
export function onlyRepeatsCalls(message: CallMessage | undefined): boolean {
  return message?.repeatedCalls !== undefined && message.repeatedCalls.length === message.content.length;
}

/** Has nine letters or digits, as Mistral requires. */
export function uniqueCallId({ taskId }: StaffRequest): string {
  return hash(taskId).slice(0, 9);
}
