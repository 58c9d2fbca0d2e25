/** Formats a sub-agent's output as the tool result that its supervisor receives. */
import { isObject } from "../../../run/request/field-validators.ts";
import { extractText, formatMessage } from "../format-message.ts";

/** How much of a sub-agent's conversation the supervisor receives. The values match LangGraph.js. */
export type OutputMode = "last_message" | "full_history";

type Fields = Readonly<Record<string, unknown>>;

/** Longer reports are truncated at the start. */
const maxReportChars = 200_000;
const emptyReport = "(the agent returned no text)";

/** Returns the last message's text, or a transcript of everything since the task was assigned. */
export function buildReport(output: unknown, task: string, mode: OutputMode): string {
  const rawMessages: unknown = isObject(output) ? output.messages : undefined;
  const messages = Array.isArray(rawMessages) ? rawMessages.filter(isObject) : [];
  const text = mode === "full_history" ? formatHistory(messages, task) : lastMessageText(messages);
  const report = truncateStart(text) || emptyReport;
  const reason = messages.at(-1)?.finishReason;
  return reason === "length" || reason === "content-filter" ? `${report}\n\n(incomplete answer: ${reason})` : report;
}

/** Returns the text of the last non-user message that has any. */
function lastMessageText(messages: readonly Fields[]): string {
  const last = messages.findLast((message) => message.role !== "user" && extractText(message) !== "");
  return last ? extractText(last) : "";
}

function formatHistory(messages: readonly Fields[], task: string): string {
  // Skip the earlier tasks in a stateful agent's history.
  const from = messages.findLastIndex((message) => message.role === "user" && extractText(message) === task);
  return messages
    .slice(from + 1)
    .flatMap((message) => formatMessage(message))
    .join("\n\n");
}

function truncateStart(text: string): string {
  return text.length <= maxReportChars ? text : `…${text.slice(-maxReportChars).replace(/^[\uDC00-\uDFFF]/, "")}`;
}
