/** Resends or discards an unsent message or decision. */
import type { ChatMessage } from "./merge-history.ts";
import { isMissing } from "./sync-tracker.ts";
import { type Connection, isIdle, showHistory } from "./watch-history.ts";

interface Locks {
  request(name: string, callback: () => Promise<void>): Promise<void>;
}

/**
 * Resends under a lock that all tabs share, so that a second tab finds the message in the history and does not post it again. Resolves
 * once the server has accepted or rejected the post. `answering` lasts until the end of its response.
 */
export async function resend(
  connection: Connection,
  messageId: string,
): Promise<{ readonly answering: Promise<void> | undefined }> {
  const { chat, transport, tracker } = connection;
  let answering: Promise<void> | undefined;
  const post = async () => {
    await catchUp(connection, messageId);
    const entry = tracker.state.outbox.get(messageId);
    if (entry?.status !== "unsent") return;
    const { message, options } = entry;
    const isQuestion = message.role === "user";
    // `sendMessage` appends a user's message under the same ID. Without one, it posts the message that has the decisions.
    const replacement = isQuestion ? [] : [message];
    chat.messages = (chat.messages as ChatMessage[]).flatMap((each) => (each.id === messageId ? replacement : each));
    answering = chat.sendMessage(isQuestion ? (message as never) : undefined, options);
    await (isQuestion ? transport.waitForPost() : transport.waitForDecisions());
  };
  await withLockIfAvailable(`agentmatic-resend:${messageId}`, post);
  return { answering };
}

/**
 * Browsers have no locks on plain HTTP, and deny them if site data is blocked. A resend is safe without one, because the
 * handler also applies each message and decision only once.
 */
async function withLockIfAvailable(name: string, work: () => Promise<void>): Promise<void> {
  const locks = (globalThis as { readonly navigator?: { readonly locks?: Locks } }).navigator?.locks;
  let working: Promise<void> | undefined;
  const start = () => (working ??= work());
  await locks?.request(name, start).catch(() => undefined);
  await start();
}

/** Removes a user's message, or opens the requests of an assistant message again. */
export function discard({ chat, tracker }: Connection, messageId: string): void {
  if (tracker.state.outbox.get(messageId)?.status !== "unsent") return;
  tracker.discard(messageId);
  chat.messages = (chat.messages as ChatMessage[]).flatMap((message) => {
    if (message.id !== messageId) return message;
    const parts = message.parts.map((part) =>
      part.state === "approval-responded"
        ? { ...part, state: "approval-requested", approval: { id: part.approval?.id } }
        : part,
    );
    return message.role === "user" ? [] : { ...message, parts };
  });
  if (tracker.state.outbox.size === 0) chat.clearError();
}

/** Drops the post if it has arrived after all, and follows the answer in progress, behind which the post will wait. */
async function catchUp(connection: Connection, messageId: string): Promise<void> {
  const { chat, transport, tracker, load } = connection;
  const { requestCount } = transport;
  // If the history cannot be loaded, posting is still safe, because the handler checks both the post's ID and its viewer.
  const update = await load().catch(() => undefined);
  if (!update?.messages) return;
  const entry = tracker.state.outbox.get(messageId);
  if (isIdle(chat, transport) && transport.requestCount === requestCount) {
    showHistory(chat, tracker, update);
    if (update.isAnswering) void chat.resumeStream();
  } else if (entry && !tracker.isOtherViewer(update) && !isMissing(entry.message, update.messages)) {
    tracker.discard(messageId);
  }
  await transport.waitForResume();
}
