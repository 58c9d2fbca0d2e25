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

/** Keeps the user's messages in `outbox`, and the decisions and browser tool results that wait for the rest of their step. */
export function mergeHistory(
  shown: readonly ChatMessage[],
  stored: readonly ChatMessage[],
  outbox: ReadonlyMap<string, { readonly message: ChatMessage }>,
): ChatMessage[] {
  const unsent = [...outbox.values()].map(({ message }) => message).filter(({ role }) => role === "user");
  const merged = stored.map((message) => {
    const own = shown.find(({ id }) => id === message.id)?.parts ?? [];
    return { ...message, parts: message.parts.map((part) => own.find((each) => answers(each, part, message)) ?? part) };
  });
  // Their post has failed, or another page has answered the rest of the step. Nothing would send them, so they are asked again.
  return [...(approvalsAreAnswered({ messages: merged }) ? stored : merged), ...unsent];
}

/** Whether `own` has a decision or a tool result that its stored version still awaits. */
export function answersOpenRequest(own: ChatMessage, stored: ChatMessage): boolean {
  return stored.parts.some((part) => own.parts.some((each) => answers(each, part, stored)));
}

function answers(own: ChatPart, stored: ChatPart, { metadata }: ChatMessage): boolean {
  if (stored.state === "approval-requested")
    return own.state === "approval-responded" && own.approval?.id === stored.approval?.id;
  const awaited = (metadata as { readonly awaitedToolCalls?: readonly unknown[] } | undefined)?.awaitedToolCalls;
  const isAwaited = stored.state === "input-available" && awaited?.includes(stored.toolCallId) === true;
  return isAwaited && own.toolCallId === stored.toolCallId && String(own.state).startsWith("output-");
}
