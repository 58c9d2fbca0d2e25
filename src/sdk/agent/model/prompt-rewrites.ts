/** Other forms of a prompt, which keep every tool call and result. A message that needs no change keeps its identity. */
import type { LanguageModelV4Message as Message, LanguageModelV4Prompt as Prompt } from "@ai-sdk/provider";
import type { LruCache } from "../../../util/create-lru-cache.ts";
import { hash } from "../../../util/string-hash.ts";

type AssistantPart = Extract<Message, { role: "assistant" }>["content"][number];

export function appendToSystem(prompt: Prompt, text: string): Prompt {
  const [first] = prompt;
  if (first?.role !== "system") return [{ role: "system", content: text }, ...prompt];
  return prompt.with(0, { ...first, content: `${first.content}\n\n${text}` });
}

/** Mistral rejects a user message directly after a tool result, which a failed or steered turn leaves behind. */
export function closeToolTurns(prompt: Prompt): Prompt {
  const bridge: Message = {
    role: "assistant",
    content: [{ type: "text", text: "[Received the tool results above.]" }],
  };
  return prompt.flatMap((message, index) =>
    message.role === "user" && prompt[index - 1]?.role === "tool" ? [bridge, message] : [message],
  );
}

/** Many chat templates require alternating roles. */
export function mergeRepeatedRoles(prompt: Prompt): Prompt {
  const merged: Prompt = [];
  for (const message of prompt) {
    const last = merged.at(-1);
    if (message.role === "system" || last?.role !== message.role) merged.push(message);
    else merged[merged.length - 1] = { ...message, content: [...last.content, ...message.content] } as Message;
  }
  return merged;
}

/** Older Mistral models reject a message that has both text and calls. */
export function omitTextBesideCalls(prompt: Prompt): Prompt {
  return prompt.map((message) => {
    if (message.role !== "assistant") return message;
    const calls = message.content.filter(({ type }) => type === "tool-call");
    return calls.length === 0 || calls.length === message.content.length ? message : { ...message, content: calls };
  });
}

/** Mistral requires nine letters or digits, which the calls of another provider's model do not have. */
export function shortenToolCallIds(prompt: Prompt): Prompt {
  const isForeign = (part: object): part is { toolCallId: string } =>
    "toolCallId" in part && !/^[A-Za-z0-9]{9}$/.test(String(part.toolCallId));
  return prompt.map((message) => {
    if (message.role === "system" || !message.content.some(isForeign)) return message;
    const content = message.content.map((part: object) =>
      isForeign(part) ? { ...part, toolCallId: hash(part.toolCallId).slice(0, 9) } : part,
    );
    return { ...message, content } as Message;
  });
}

/** The Responses API gets earlier output as references, which expire and which other accounts cannot resolve. */
export function inlineStoredItems(prompt: Prompt): Prompt {
  return prompt.flatMap((message): Prompt => {
    if (message.role !== "assistant" || !message.content.some(isStoredItem)) return [message];
    const content = message.content.flatMap((part) => (isStoredItem(part) ? inlineItem(part) : [part]));
    return content.length > 0 ? [{ ...message, content }] : [];
  });
}

/** Inlines the items up to the last one that is known to have expired. Later ones keep their reasoning. */
export function inlineExpiredItems(prompt: Prompt, expired: LruCache<true>): Prompt {
  if (expired.size === 0) return prompt;
  const end = prompt.findLastIndex((message) => listItemIds(message).some((id) => expired.has(String(id)))) + 1;
  return [...inlineStoredItems(prompt.slice(0, end)), ...prompt.slice(end)];
}

export function listItemIds(message: Message): unknown[] {
  if (message.role !== "assistant") return [];
  const options = message.content.flatMap(({ providerOptions }) => Object.values(providerOptions ?? {}));
  return options.map((option) => option?.itemId).filter((id) => id !== undefined);
}

function isStoredItem(part: AssistantPart): boolean {
  if (part.type === "tool-result" || (part.type === "tool-call" && part.providerExecuted)) return true;
  return Object.values(part.providerOptions ?? {}).some((options) => options?.itemId !== undefined);
}

function inlineItem({ providerOptions, ...part }: AssistantPart): AssistantPart[] {
  // Only the service that produced these can read them.
  if (part.type === "reasoning" || part.type === "custom") return [];
  if (part.type === "tool-result")
    return [{ type: "text", text: `[Result of ${part.toolName}: ${JSON.stringify(part.output)}]` }];
  if (part.type === "tool-call" && part.providerExecuted)
    return [{ type: "text", text: `[Called ${part.toolName} with ${JSON.stringify(part.input)}]` }];
  const options = Object.entries(providerOptions ?? {}).map(([name, { itemId: _id, ...rest }]) => [name, rest]);
  return [{ ...part, providerOptions: Object.fromEntries(options) }];
}
