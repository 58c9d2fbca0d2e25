import { readProperty } from "../../../../util/read-property.ts";
import type { Fields } from "../../durable/fields.ts";

const answerByState: ReadonlyMap<unknown, boolean> = new Map([
  ["output-available", true],
  ["output-error", true],
  ["output-denied", false],
]);

/**
 * Completes the approvals of finished tool calls in a page's UI messages. Version 6 of the SDK has no chunk for an approval's answer, so
 * a page that has resumed a turn sends them back without `approved`, and the SDK's validation would then reject the chat's history.
 */
export function restoreApprovals(messages: unknown): unknown {
  if (!Array.isArray(messages) || !messages.some(lacksAnAnswer)) return messages;
  return messages.map((message: Fields) =>
    lacksAnAnswer(message) ? { ...message, parts: (message.parts as Fields[]).map(restoreAnswer) } : message,
  );
}

function lacksAnAnswer(message: unknown): boolean {
  const parts = readProperty(message, "parts");
  return Array.isArray(parts) && parts.some((part) => restoreAnswer(part) !== part);
}

function restoreAnswer(part: Fields): Fields {
  const approval = readProperty(part, "approval");
  if (!approval || readProperty(approval, "approved") !== undefined || !answerByState.has(part.state)) return part;
  return { ...part, approval: { ...approval, approved: answerByState.get(part.state) } };
}
