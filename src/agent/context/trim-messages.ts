/** Chooses the part of a conversation that fits a token budget. */
import { type AgentMessage, getToolCalls } from "../messages.ts";
import { listFiles, omittedFileNote, replaceFiles } from "./message-files.ts";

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
  const question = messages.findLastIndex(({ role }) => role === "user");
  let tokens = question < 0 ? 0 : countTokens(messages[question]!);
  let start: number | undefined;
  for (let index = messages.length - 1; index >= 0; index--) {
    const message = messages[index]!;
    if (index !== question) tokens += countTokens(message);
    if (tokens > maxTokens && start !== undefined) return start;
    if (message.role === "user" || (message.role === "assistant" && index > question + 1)) start = index;
  }
  return 0;
}

/** Skips leading messages. A cut inside a turn keeps the user message that started the turn, and names the calls. */
export function skipMessages(messages: readonly AgentMessage[], count: number): readonly AgentMessage[] {
  if (count === 0) return messages;
  const rest = messages.slice(count);
  const question = messages.findLast(({ role }, index) => role === "user" && index <= count);
  if (question?.role !== "user" || question === rest[0]) return rest;
  const calls = messages.slice(messages.indexOf(question), count).flatMap(getToolCalls);
  const counts = [...Map.groupBy(calls, ({ toolName }) => toolName)].map(([name, { length }]) => `${name} (${length})`);
  const note = { type: "text", text: `\n[Tool calls already made, omitted for length: ${counts.join(", ")}]` } as const;
  return [calls.length > 0 ? { ...question, content: [...question.content, note] } : question, ...rest];
}
