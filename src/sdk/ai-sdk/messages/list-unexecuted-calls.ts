/** Finds the tool calls that certainly have not run. Any other call without a result may have had its effect. */
import { isCall } from "../../../run/chat/repeat-staff-requests.ts";
import type { ThreadMessage } from "../durable/execution/thread-messages.ts";
import type { ChatConversation } from "./split-chat-turns.ts";
import { approvalOf, type MessagePart } from "./ui-parts.ts";

/** Returns parts of `messages`, because some providers reuse call IDs in every response. */
export function listUnexecutedCalls({ messages, unanswered = [] }: ChatConversation): ReadonlySet<MessagePart> {
  const parts = messages.flatMap(({ content }): readonly object[] => content);
  const approved = new Set(parts.flatMap((part) => (Object(part).approved ? Object(part).approvalId : [])));
  // A later turn records what became of each call. A `durable` agent stores its requests and their answers as messages.
  const recorded = messages.flatMap(({ content, unfinishedCalls = [], approvalRequests = [] }: ThreadMessage) =>
    [
      ...unfinishedCalls.filter(({ status }) => status === "not-executed"),
      ...approvalRequests.filter(({ approvalId }) => !approved.has(approvalId)),
    ].flatMap(({ toolCallId }) => content.filter((part) => isCall(part, toolCallId))),
  );
  const latest = messages.findLast(({ content }) => content.some(({ type }) => type === "tool-call"))?.content ?? [];
  const unapproved = unanswered
    .flatMap((interrupt) => approvalOf(interrupt) ?? [])
    .flatMap(({ toolCallId, tool }) =>
      latest.filter((part) => part.type === "tool-call" && part.toolCallId === toolCallId && part.toolName === tool),
    );
  return new Set([...recorded, ...unapproved]);
}
