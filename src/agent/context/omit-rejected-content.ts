/** Leaves rejected content out of prompts, so that one bad message cannot fail every later turn. */
import type { AgentMessage, PromptEdits } from "../messages.ts";
import { hasFiles, omittedFileNote, replaceFiles } from "./message-files.ts";

const omittedNote = "[Content omitted because the model provider rejected it]";

/** Returns the edits in force for a model. A cut and its summary lapse once a message before the cut is removed. */
export function findPromptEdits(messages: readonly AgentMessage[], modelId: string): PromptEdits {
  const stored = messages.findLast(({ role, promptEdits }) => role === "assistant" && promptEdits)?.promptEdits ?? {};
  const { skipped, withoutFiles, withoutContent } = stored;
  const isCurrent = skipped?.lastId !== undefined && messages[skipped.count - 1]?.id === skipped.lastId;
  return {
    ...(isCurrent && (skipped.modelId ?? modelId) === modelId && { skipped }),
    ...(Array.isArray(withoutFiles) && { withoutFiles }),
    ...(Array.isArray(withoutContent) && { withoutContent }),
  };
}

export function applyOmissions(message: AgentMessage, { withoutFiles, withoutContent }: PromptEdits): AgentMessage {
  const { id = "" } = message;
  if (withoutContent?.includes(id)) return omitContent(message);
  return withoutFiles?.includes(id) ? replaceFiles(message, omittedFileNote) : message;
}

function omitContent(message: AgentMessage): AgentMessage {
  if (message.role !== "tool") return { role: message.role, content: [{ type: "text", text: omittedNote }] };
  const output = { type: "text", value: omittedNote } as const;
  return { role: "tool", content: message.content.map((part) => ({ ...part, output })) };
}

/** Returns the messages before the latest user message that the model never answered, such as those of a failed turn. */
export function findUnanswered(messages: readonly AgentMessage[]): readonly AgentMessage[] {
  const start = messages.findLastIndex(({ role }) => role === "assistant") + 1;
  return messages.slice(start, lastUserIndex(messages));
}

/**
 * Lists the omissions to try after a rejection, starting with the smallest. Providers do not reliably say which message
 * they rejected. The current turn is never edited, so that its sender gets the error.
 */
export function proposeOmissions(messages: readonly AgentMessage[], edits: PromptEdits): PromptEdits[] {
  const earlier = messages.slice(0, lastUserIndex(messages));
  const unanswered = findUnanswered(messages);
  const lastAnswer = unanswered.length > 0 ? earlier.filter(({ role }) => role === "assistant").slice(-1) : [];
  const omit = (files: readonly AgentMessage[], content: readonly AgentMessage[]): PromptEdits => ({
    withoutFiles: addIds(edits.withoutFiles, files.filter(hasFiles)),
    withoutContent: addIds(edits.withoutContent, content),
  });
  const proposals = [
    omit(unanswered, []),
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

function lastUserIndex(messages: readonly AgentMessage[]): number {
  return Math.max(
    0,
    messages.findLastIndex(({ role }) => role === "user"),
  );
}
