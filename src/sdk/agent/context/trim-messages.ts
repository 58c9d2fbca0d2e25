/** Chooses the part of a conversation that fits a token budget. */
import { type AgentMessage, startsTurn, userMessage } from "../messages.ts";
import { listFiles, omittedFileNote, replaceFiles } from "../model/files/message-files.ts";

export const charsPerToken = 4;
/** About the cost of a full-size image. A file's size in bytes says little about its tokens. */
const tokensPerFile = 1_500;

export function estimateTokens(message: AgentMessage): number {
  const text = JSON.stringify(replaceFiles(message, omittedFileNote).content);
  const otherChars = text.replace(/[ -~]+/g, "").length;
  return Math.ceil((text.length - otherChars) / charsPerToken) + otherChars + listFiles(message).length * tokensPerFile;
}

/**
 * Returns how many leading messages to skip so that the rest fit. Earlier turns are skipped whole, and then the steps of
 * the current turn, so a tool call always stays with its result. The last step is kept even if it does not fit.
 */
export function countMessagesToSkip(
  messages: readonly AgentMessage[],
  maxTokens: number,
  countTokens: (message: AgentMessage) => number,
): number {
  const [question, turn] = [messages.findLastIndex(startsRequest), messages.findLastIndex(startsTurn)];
  const isKept = createKeptFilter(messages);
  const mayCutAt = (message: AgentMessage, index: number) => {
    if (message.backgroundResult) return index > question && index === findInputStart(messages, index);
    return startsTurn(message) || (message.role === "assistant" && index > turn + 1);
  };
  let tokens = messages.filter(isKept).reduce((sum, message) => sum + countTokens(message), 0);
  let start: number | undefined;
  for (let index = messages.length - 1; index >= 0; index--) {
    const message = messages[index]!;
    if (!isKept(message, index)) tokens += countTokens(message);
    if (tokens > maxTokens && start !== undefined) return start;
    if (mayCutAt(message, index)) start = index;
  }
  return 0;
}

/** Skips leading messages, except those that the turn at the cut works on. */
export function skipMessages(messages: readonly AgentMessage[], count: number): readonly AgentMessage[] {
  if (count === 0) return messages;
  const isKept = createKeptFilter(messages.slice(0, count + 1));
  return messages.filter((message, index) => index >= count || isKept(message, index));
}

/** Selects what the last turn works on: the user's message, those that have steered it, and the latest background results. */
export function createKeptFilter(messages: readonly AgentMessage[]): (message: AgentMessage, index: number) => boolean {
  const question = messages.findLastIndex(startsRequest);
  const results = findInputStart(messages, messages.findLastIndex(startsTurn));
  return ({ role, backgroundResult }, index) => role === "user" && index >= (backgroundResult ? results : question);
}

/** Returns the first of the user messages that reach the model together with the one at `index`, such as the question before a result. */
export function findInputStart(messages: readonly AgentMessage[], index: number): number {
  let start = index;
  while (messages[start - 1]?.role === "user" && !startsRequest(messages[start]!)) start--;
  return start;
}

/** A background result starts a turn too, but that turn still serves the user's last message. */
function startsRequest(message: AgentMessage): boolean {
  return startsTurn(message) && !message.backgroundResult;
}

/** Adds a note on the tool calls that were skipped, because a model that does not know of a call makes it again. */
export function noteSkippedCalls(
  kept: readonly AgentMessage[],
  skipped: readonly AgentMessage[],
): readonly AgentMessage[] {
  const outcomes = Map.groupBy(listOutcomes(skipped), ({ toolName, outcome }) => `${toolName} ${outcome}`);
  if (outcomes.size === 0) return kept;
  const counts = [...outcomes].map(([outcome, { length }]) => `${outcome} (${length})`);
  const text = `\n[Tool calls already made, omitted for length: ${counts.join(", ")}]`;
  const [first] = kept;
  if (first?.role !== "user") return [userMessage(text), ...kept];
  return kept.with(0, { ...first, content: [...first.content, { type: "text", text }] });
}

function listOutcomes(messages: readonly AgentMessage[]): { toolName: string; outcome: string }[] {
  const calls: { toolCallId: string; toolName: string; outcome: string }[] = [];
  for (const { content, unfinishedCalls } of messages) {
    for (const part of content) {
      if (part.type === "tool-call") {
        const status = unfinishedCalls?.find(({ toolCallId }) => toolCallId === part.toolCallId)?.status;
        calls.push({
          ...part,
          outcome: status === "not-executed" || status === "awaiting-staff" ? status : "may have run",
        });
      }
      if (part.type !== "tool-result") continue;
      // Some servers reuse call IDs in every response.
      const call = calls.findLast(({ toolCallId }) => toolCallId === part.toolCallId);
      const { type } = part.output;
      if (call)
        call.outcome =
          type === "execution-denied" ? "was denied" : type.startsWith("error") ? "returned an error" : "ran";
    }
  }
  return calls;
}
