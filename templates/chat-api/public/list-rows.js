// Decides which messages the page shows, in which order, and which of them need a note.

const openStates = ["input-streaming", "input-available", "approval-requested", "approval-responded"];

/**
 * Returns each message with its `delivery`, which is `sending` or `unsent` until the server has the user's message or decisions,
 * and with a `note` if its answer was stopped or is incomplete. The page shows the `unsent` messages last.
 */
export function listRows(messages, { outbox, failure, isPending = false }, isBusy) {
  const rows = messages.map((message) => {
    const entry = outbox.get(message.id);
    return { message: entry?.message ?? message, delivery: entry?.status };
  });
  const isUnsent = ({ message, delivery }) => message.role === "user" && delivery === "unsent";
  const sent = rows.filter((row) => !isUnsent(row));
  // The response to a queued message starts at once, so an answer without parts has not begun yet.
  const lastAnswer = sent.findLastIndex(({ message }) => message.role !== "user" && message.parts.length > 0);
  const noted = sent.map((row, index) => {
    const endsTurn = sent[index + 1]?.message.role !== "assistant";
    const mayContinue = (isBusy || isPending) && index >= lastAnswer;
    // A failure has a notice of its own.
    const hasFailed = failure && index === sent.length - 1;
    if (row.message.metadata?.stopped) return { ...row, note: "This answer was stopped." };
    return { ...row, note: endsTurn && !mayContinue && !hasFailed ? describeEnd(row.message) : undefined };
  });
  return { sent: noted, unsent: rows.filter(isUnsent) };
}

/** A complete answer ends with text. */
function describeEnd({ role, parts }) {
  const shown =
    role === "user" ? [] : parts.filter(({ type, text, toolCallId }) => toolCallId || (type === "text" && text.trim()));
  if (shown.length === 0) return "No answer was given.";
  if (shown.at(-1).type === "text" || shown.some(({ state }) => openStates.includes(state))) return undefined;
  return "This answer was not finished.";
}
