/** Answers the polls of `connectChat`. Most find nothing new, and then read no checkpoint. */
import { isStaffRequest } from "../../run/chat/approval-request.ts";
import type { ChatThread } from "./chat-thread.ts";
import { listBackgroundDelegations } from "./child-agent-progress.ts";
import type { ChatState } from "./conversation/chat-state.ts";
import { type ChatConversation, unfinishedRunId } from "./messages/split-chat-turns.ts";
import { toUIMessages, type UIMessage } from "./messages/ui-messages.ts";
import type { Visibility } from "./messages/ui-parts.ts";
import type { HistoryUpdate } from "./ui-stream/ui-stream-protocol.ts";

/** The revision is read before the conversation, so a change between the two reads shows in the next poll. */
export async function readHistoryUpdate(
  thread: ChatThread,
  knownRevision: string,
  visibility: Visibility,
  load: () => Promise<ChatState>,
): Promise<HistoryUpdate<UIMessage>> {
  const revision = await thread.readRevision();
  if (revision === knownRevision) return { revision };
  const conversation = await load();
  const messages = toUIMessages(conversation, visibility);
  const status = {
    isAnswering: hasAnswerToFollow(conversation),
    ...(isPending(conversation) && { isPending: true as const }),
    ...(conversation.failure && { failure: conversation.failure }),
  };
  const tasks = visibility.sendSubagents ? listBackgroundDelegations(conversation.messages) : [];
  if (tasks.length === 0) return { revision, messages, ...status };
  // Their progress is not on this thread, so the revision does not cover it.
  return { messages: await thread.childProgress.addTo(messages, tasks), ...status };
}

function isPending({ runId, interrupts, waits = [] }: ChatConversation): boolean {
  return runId !== undefined || interrupts.length > 0 || waits.length > 0;
}

function hasAnswerToFollow(conversation: ChatConversation): boolean {
  const { runId, waits = [] } = conversation;
  return runId !== undefined || (unfinishedRunId(conversation) !== undefined && !waits.some(isStaffRequest));
}
