/** Replaces a page's messages with the stored history, without losing what the user has yet to send. */
import { approvalsAreAnswered } from "./approvals-are-answered.ts";

export interface ChatMessage {
  readonly id: string;
  readonly role: string;
  readonly metadata?: unknown;
  readonly parts: readonly ChatPart[];
}

interface ChatPart {
  readonly type: string;
  readonly state?: unknown;
  readonly toolCallId?: unknown;
  readonly approval?: { readonly id?: unknown } | undefined;
}

/**
 * Keeps the decisions and browser tool results that wait for the rest of their step. After an error it keeps a final message
 * that the server never got instead, so that `regenerate()` can send it again.
 */
export function mergeHistory(
  shown: readonly ChatMessage[],
  stored: readonly ChatMessage[],
  hasFailed: boolean,
): ChatMessage[] {
  if (hasFailed) {
    const last = shown.at(-1);
    return last?.role === "user" && !stored.some(({ id }) => id === last.id) ? [...stored, last] : [...stored];
  }
  const merged = stored.map((message) => {
    const own = shown.find(({ id }) => id === message.id)?.parts ?? [];
    return { ...message, parts: message.parts.map((part) => own.find((each) => answers(each, part, message)) ?? part) };
  });
  // Another page has answered the rest of the step. Nothing would send these decisions now, so they are asked again.
  return approvalsAreAnswered({ messages: merged }) ? [...stored] : merged;
}

function answers(own: ChatPart, stored: ChatPart, { metadata }: ChatMessage): boolean {
  if (stored.state === "approval-requested")
    return own.state === "approval-responded" && own.approval?.id === stored.approval?.id;
  const awaited = (metadata as { readonly awaitedToolCalls?: readonly unknown[] } | undefined)?.awaitedToolCalls;
  const isAwaited = stored.state === "input-available" && awaited?.includes(stored.toolCallId) === true;
  return isAwaited && own.toolCallId === stored.toolCallId && String(own.state).startsWith("output-");
}
