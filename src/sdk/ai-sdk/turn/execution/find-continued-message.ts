import type { Fields } from "../../durable/fields.ts";

/** Reaches the last message in input such as `{ body: { messages } }`. */
const maxDepth = 3;

/**
 * Finds the UI message that a call continues, for a route that passes no `originalMessages`. It is the assistant's message in the turn's
 * input whose tool result or approval ends the call's prompt.
 */
export function findContinuedMessage(input: unknown, prompt: unknown): unknown {
  const last = Array.isArray(prompt) ? (prompt.at(-1) as Fields | undefined) : undefined;
  if (last?.role !== "tool" || !Array.isArray(last.content)) return undefined;
  const { toolCallId, approvalId } = Object(last.content.at(-1));
  const isAnswered = (part: Fields | undefined) =>
    toolCallId ? part?.toolCallId === toolCallId : approvalId && Object(part?.approval).id === approvalId;
  const find = (value: unknown, depth: number): unknown => {
    if (typeof value !== "object" || value === null || ArrayBuffer.isView(value) || depth > maxDepth) return undefined;
    const { role, parts } = value as Fields;
    if (Array.isArray(parts)) return role === "assistant" && parts.some(isAnswered) ? value : undefined;
    const children = Array.isArray(value) ? value.slice(-1) : Object.values(value);
    return children.map((child) => find(child, depth + 1)).find(Boolean);
  };
  return find(input, 0);
}
