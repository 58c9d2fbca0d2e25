/** Leaves rejected content out of prompts, so that one bad message cannot fail every later turn. */
import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import { type AgentMessage, getToolCalls, type PromptEdits } from "../messages.ts";
import { hasFiles, listFiles, omittedFileNote, replaceFiles } from "../model/files/message-files.ts";
import { findInputStart } from "./trim-messages.ts";

const omittedNote = "[Content omitted because the model provider rejected it]";
const omittedResultNote = "[The tool ran, but the model provider rejected its result. Do not repeat the call.]";

/** Returns the edits in force for a model. A cut and its summary lapse once a message before the cut is removed. */
export function findPromptEdits(messages: readonly AgentMessage[], modelId: string, maxTokens: number): PromptEdits {
  const stored = messages.findLast(({ role, promptEdits }) => role === "assistant" && promptEdits)?.promptEdits ?? {};
  const { skipped, withoutFiles, withoutContent } = stored;
  const isCurrent = skipped?.lastId !== undefined && messages[skipped.count - 1]?.id === skipped.lastId;
  const applies =
    isCurrent && (skipped.modelId ?? modelId) === modelId && (skipped.maxTokens ?? maxTokens) === maxTokens;
  return {
    ...(applies && { skipped }),
    ...(Array.isArray(withoutFiles) && { withoutFiles }),
    ...(Array.isArray(withoutContent) && { withoutContent }),
  };
}

export function applyOmissions(message: AgentMessage, { withoutFiles, withoutContent }: PromptEdits): AgentMessage {
  const { id = "" } = message;
  if (withoutContent?.includes(id)) return omitContent(message);
  return withoutFiles?.includes(id) ? replaceFiles(message, omittedFileNote) : message;
}

/** Tool calls and their outcomes stay, because a model that does not know of a call makes it again. */
function omitContent(message: AgentMessage): AgentMessage {
  const note = { type: "text", text: omittedNote } as const;
  if (message.role === "user") return { role: "user", content: [note] };
  if (message.role === "assistant") {
    const calls = getToolCalls(message).map((call) => ({ ...call, input: {} }));
    const executed = message.content.flatMap((part) =>
      part.type === "tool-call" && part.providerExecuted ? { ...note, text: `[Called ${part.toolName}]` } : [],
    );
    // Older Mistral models reject a message that has both text and calls.
    return { role: "assistant", content: calls.length > 0 ? [...executed, ...calls] : [note, ...executed] };
  }
  const content = message.content.map((part) =>
    part.type === "tool-result" ? { ...part, output: omitOutput(part.output) } : part,
  );
  return { role: "tool", content };
}

function omitOutput({ type }: LanguageModelV4ToolResultOutput): LanguageModelV4ToolResultOutput {
  if (type === "execution-denied") return { type };
  if (type.startsWith("error")) return { type: "error-text", value: `The tool call failed. ${omittedNote}` };
  return { type: "text", value: omittedResultNote };
}

/** Returns the messages of earlier turns that have a file which the provider must fetch. */
export function findEarlierFileUrls(messages: readonly AgentMessage[]): readonly AgentMessage[] {
  return messages
    .slice(0, findLatestInput(messages))
    .filter((message) =>
      listFiles(message).some(({ data }) => data.type === "url" && !String(data.url).startsWith("data:")),
    );
}

/** Returns the messages before the latest input that the model never answered, such as those of a failed turn. */
export function findUnanswered(messages: readonly AgentMessage[]): readonly AgentMessage[] {
  const start = messages.findLastIndex(({ role }) => role === "assistant") + 1;
  return messages.slice(start, findLatestInput(messages));
}

/**
 * Lists the omissions to try after a rejection, starting with the smallest. Providers do not reliably say which message
 * they rejected. The current turn is never edited, so that its sender gets the error.
 */
export function proposeOmissions(messages: readonly AgentMessage[], edits: PromptEdits): PromptEdits[] {
  const earlier = messages.slice(0, findLatestInput(messages));
  const unanswered = findUnanswered(messages);
  const lastAnswer = unanswered.length > 0 ? earlier.filter(({ role }) => role === "assistant").slice(-1) : [];
  const omit = (files: readonly AgentMessage[], content: readonly AgentMessage[]): PromptEdits => ({
    withoutFiles: addIds(edits.withoutFiles, files.filter(hasFiles)),
    withoutContent: addIds(edits.withoutContent, content),
  });
  const proposals = [
    omit(unanswered, []),
    omit(
      [],
      unanswered.filter(({ role }) => role === "user"),
    ),
    omit([], unanswered),
    // A file that was once accepted can expire, or the agent's model can change.
    omit(earlier, []),
    omit(earlier, [...lastAnswer, ...unanswered]),
  ];
  const distinct = new Map(proposals.map((proposal) => [JSON.stringify(proposal), proposal]));
  distinct.delete(JSON.stringify(omit([], [])));
  return [...distinct.values()];
}

export function addIds(ids: readonly string[] | undefined, messages: readonly AgentMessage[]): readonly string[] {
  return [...new Set([...(ids ?? []), ...messages.flatMap(({ id }) => id ?? [])])];
}

function findLatestInput(messages: readonly AgentMessage[]): number {
  const last = messages.findLastIndex(({ role }) => role === "user");
  return Math.max(0, findInputStart(messages, last));
}
