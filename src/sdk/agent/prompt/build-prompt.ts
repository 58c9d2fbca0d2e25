/** Builds the model prompt from a stored conversation. */

import type {
  LanguageModelV4Message,
  LanguageModelV4Prompt,
  LanguageModelV4ToolCallPart,
  LanguageModelV4ToolResultPart,
} from "@ai-sdk/provider";
import { stoppedNote } from "../../../run/events/message-chunk-type.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { type AgentMessage, getToolCalls } from "../messages.ts";
import { explainMissingResult, renameRepeatedCalls } from "./explain-unfinished-calls.ts";
import { toWellFormed } from "./to-well-formed-unicode.ts";

type AssistantMessage = Extract<LanguageModelV4Message, { role: "assistant" }>;
type ToolMessage = Extract<LanguageModelV4Message, { role: "tool" }>;

const stoppedPart = { type: "text", text: stoppedNote } as const;

/**
 * Returns the system prompt and the messages, repairing histories that providers would reject:
 *
 * - A tool call without a result, left by a cancelled or replaced turn, gets a placeholder that says what is known.
 * - A result without a call, left by trimming the conversation, is dropped. So is a duplicate result.
 * - Blank text parts are dropped, and unpaired surrogates are replaced.
 */
export function buildPrompt(system: string | undefined, messages: readonly AgentMessage[]): LanguageModelV4Prompt {
  const prompt: LanguageModelV4Prompt =
    system === undefined || system === "" ? [] : [{ role: "system", content: system }];
  let lastMessage: AgentMessage | undefined;
  let pendingCalls: readonly LanguageModelV4ToolCallPart[] = [];
  const missingResult = ({ toolCallId, toolName }: LanguageModelV4ToolCallPart): LanguageModelV4ToolResultPart => {
    return {
      type: "tool-result",
      toolCallId,
      toolName,
      output: explainMissingResult(toolCallId, lastMessage, messages),
    };
  };
  for (const message of renameRepeatedCalls(messages)) {
    if (message.role === "tool") {
      let { content } = message;
      for (const part of message.content) {
        if (part.type !== "tool-result") continue;
        const call = findCall(pendingCalls, part.toolCallId);
        if (call) pendingCalls = without(pendingCalls, call);
        else if (!isProviderExecuted(lastMessage, part.toolCallId)) content = without(content, part);
      }
      if (content.length > 0) addResults(prompt, toPromptMessage(message, content) as ToolMessage);
      continue;
    }
    if (pendingCalls.length > 0) addResults(prompt, { role: "tool", content: pendingCalls.map(missingResult) });
    pendingCalls = [];
    const content =
      message.role === "assistant"
        ? sanitizeContent(message.stopped ? [...message.content, stoppedPart] : message.content)
        : message.content.filter((part) => !isBlankText(part));
    // Models sometimes return empty messages, which some providers reject as input.
    if (content.length === 0) continue;
    prompt.push(toPromptMessage(message, content));
    lastMessage = message;
    pendingCalls = getToolCalls(message);
  }
  if (pendingCalls.length > 0) addResults(prompt, { role: "tool", content: pendingCalls.map(missingResult) });
  return toWellFormed(prompt);
}

function findCall(calls: readonly LanguageModelV4ToolCallPart[], id: string): LanguageModelV4ToolCallPart | undefined {
  return calls.find(({ toolCallId }) => toolCallId === id);
}

function without<T>(list: readonly T[], item: T): T[] {
  return list.filter((other) => other !== item);
}

function isProviderExecuted(message: AgentMessage | undefined, callId: string): boolean {
  if (message?.role !== "assistant") return false;
  return message.content.some(
    (part) => part.type === "tool-call" && part.toolCallId === callId && part.providerExecuted,
  );
}

/** Strips the ID and any custom fields. */
function toPromptMessage(
  { role, providerOptions }: AgentMessage,
  content: AgentMessage["content"],
): LanguageModelV4Message {
  return (providerOptions ? { role, content, providerOptions } : { role, content }) as LanguageModelV4Message;
}

/** Merges consecutive tool results into one message, as the AI SDK does. */
function addResults(prompt: LanguageModelV4Prompt, message: ToolMessage): void {
  const last = prompt.at(-1);
  if (last?.role !== "tool" || last.providerOptions || message.providerOptions) prompt.push(message);
  else prompt[prompt.length - 1] = { ...last, content: [...last.content, ...message.content] };
}

/**
 * Fixes content that providers reject. Tool input that is not an object becomes `{}` (the call's result explains the
 * error), and empty parts are removed unless they carry provider data, such as a signature.
 */
function sanitizeContent(content: AssistantMessage["content"]): AssistantMessage["content"] {
  if (!content.some((part) => isEmpty(part) || hasNonObjectInput(part))) return content;
  return content
    .filter((part) => !isEmpty(part))
    .map((part) => (hasNonObjectInput(part) ? { ...part, input: {} } : part));
}

function isEmpty(part: AssistantMessage["content"][number]): boolean {
  return (isBlankText(part) || (part.type === "reasoning" && part.text === "")) && !part.providerOptions;
}

function isBlankText(part: AssistantMessage["content"][number]): boolean {
  return part.type === "text" && part.text.trim() === "";
}

function hasNonObjectInput(part: AssistantMessage["content"][number]): boolean {
  return part.type === "tool-call" && !isObject(part.input);
}
