/** Reduces an agent's messages, a thread's waits and a run's errors to what `chatHandler` shows a customer by default. */

import type { ErrorValue } from "../../errors.ts";
import { isStaffRequest } from "../../run/chat/approval-request.ts";
import { hiddenToolErrorText } from "../../run/chat/chat-details.ts";
import { isObject } from "../../run/request/field-validators.ts";
import { needsAnswer, type OpenInterrupt } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { readProperty } from "../../util/read-property.ts";

/** The others hold retrieved documents, or a durable agent's instructions, options and raw results. */
export const publicAgentChannels: readonly string[] = ["messages", "usage", "output", "citations"];

/** Any other field is the agent's, the application's or a provider's, and stays on the server. */
const messageFields = ["id", "role", "finishReason", "stopped", "__remove__"];
const partFields = [
  "type",
  "text",
  "mediaType",
  "filename",
  "data",
  "toolCallId",
  "toolName",
  "input",
  "providerExecuted",
];
const sourceFields = ["type", "sourceType", "id", "title", "url", "mediaType", "filename"];

/** Takes a conversation, or a node's update to it. A background task's result is only for the model. */
export function toPublicMessages(messages: unknown): unknown {
  if (!Array.isArray(messages)) return readProperty(messages, "backgroundResult") ? [] : toPublicMessage(messages);
  return messages.filter((message) => !readProperty(message, "backgroundResult")).map(toPublicMessage);
}

function toPublicMessage(message: unknown): object {
  if (!isObject(message)) return {};
  const { role, content, sources } = message;
  const cited = Array.isArray(sources) ? sources.filter((source) => source?.type === "source") : [];
  return {
    ...pickFields(message, role === "user" ? [...messageFields, "metadata"] : messageFields),
    ...(content !== undefined && { content: Array.isArray(content) ? toPublicParts(content) : content }),
    ...(cited.length > 0 && { sources: cited.map((source) => pickFields(source, sourceFields)) }),
  };
}

function toPublicParts(parts: readonly Readonly<Record<string, unknown>>[]): object[] {
  return parts
    .filter(({ type }) => type !== "custom" && type !== "tool-approval-response")
    .map((part) => ({
      ...pickFields(part, partFields),
      // A provider's file ID is of use only with the application's credentials.
      ...(readProperty(part.data, "type") === "reference" && { data: { type: "reference", reference: {} } }),
      ...(isObject(part.output) && { output: toPublicOutput(part.output) }),
    }));
}

function toPublicOutput(output: Readonly<Record<string, unknown>>): object {
  const { type, value } = output;
  if (type === "error-text" || type === "error-json") return { type: "error-text", value: hiddenToolErrorText };
  if (type === "content" && Array.isArray(value)) return { type, value: toPublicParts(value) };
  return pickFields(output, ["type", "value", "reason"]);
}

/** What the user cannot answer shows only why the run waits. A request for staff may be a sub-agent's, with its arguments. */
export function toPublicInterrupt(interrupt: OpenInterrupt): OpenInterrupt {
  if (needsAnswer(interrupt) && !isStaffRequest(interrupt)) return interrupt;
  const { id, wait } = interrupt;
  const value = {
    type: "wait",
    reason: needsAnswer(interrupt) ? "staff-approval" : wait?.kind,
    untilMs: wait?.untilMs,
  };
  return { id, value, ...(wait && { wait: { kind: wait.kind, ...pickFields(wait, ["untilMs"]) } }) };
}

/** What a node, a tool or a model has thrown may reveal internals. The reason for rejecting the user's own reply does not. */
export function toPublicError({ code, message, details = {}, cause }: ErrorValue): ErrorValue {
  const isFromGraph = code === "NodeFailed" || "node" in details || cause !== undefined;
  const isRejectedReply = code === "InvalidArgument" && String(details.field).startsWith("resume.");
  if (!isFromGraph || isRejectedReply) return { code, message, details };
  const text = `The run failed (${code}). Only a backend can read the reason, which is in the run's record.`;
  return { code, message: text, details: pickFields(details, ["runId", "node"]) };
}

function pickFields<T extends object>(source: T, names: readonly string[]): Record<string, T[keyof T]> {
  return Object.fromEntries(Object.entries(source).filter(([name]) => names.includes(name)));
}
