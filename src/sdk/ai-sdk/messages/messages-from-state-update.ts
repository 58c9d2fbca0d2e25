/** Extracts the chat messages from a graph's state or state update. */

import { isObject } from "../../../run/request/field-validators.ts";
import type { AgentMessage } from "../../agent/messages.ts";

/** Returns the messages that a state update adds, with string content expanded to a text part. */
export function messagesOf(update: unknown): readonly AgentMessage[] {
  return messageWrites(update).flatMap((entry) => {
    if (!isObject(entry) || !["user", "assistant", "tool"].includes(entry.role as string)) return [];
    const content = typeof entry.content === "string" ? [{ type: "text", text: entry.content }] : entry.content;
    return Array.isArray(content) ? [{ ...entry, content } as AgentMessage] : [];
  });
}

/** Returns what a state update, or a list of them, writes to the `messages` channel. */
export function messageWrites(update: unknown): readonly unknown[] {
  return [update].flat().flatMap((writes) => (isObject(writes) ? (writes.messages ?? []) : []));
}
