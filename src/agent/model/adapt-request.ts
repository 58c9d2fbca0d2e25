/** Rewrites a request for the model that receives it. No message or tool result is lost, and nothing is stored. */
import type {
  LanguageModelV4CallOptions,
  LanguageModelV4Message as Message,
  LanguageModelV4Prompt as Prompt,
} from "@ai-sdk/provider";
import { findClientEndpoint } from "../../residency/outbound/client-endpoint.ts";
import { readProperty } from "../../util/read-property.ts";
import { hash } from "../../util/string-hash.ts";
import type { LanguageModel } from "./ai-sdk-version-adapter.ts";
import { isContextLengthError, isPromptRejection, mentions } from "./retry/classify-model-errors.ts";

/** The part of a request that is the same for every model. */
export interface ModelRequest
  extends Pick<LanguageModelV4CallOptions, "prompt" | "tools" | "toolChoice" | "responseFormat"> {
  /** True if the model has finished with its tools, and is asked to correct the format of its answer. */
  readonly isCorrection?: boolean;
}

type AssistantPart = Extract<Message, { role: "assistant" }>["content"][number];

/** Applies the rules that a model is known to have. */
export function adaptRequest(model: LanguageModel, { isCorrection, ...request }: ModelRequest): ModelRequest {
  if (String(model.provider).startsWith("mistral")) request.prompt = closeToolTurns(request.prompt);
  if (request.responseFormat?.type !== "json" || !request.tools || request.toolChoice?.type === "none") return request;
  if (!formatMayBlockTools(model)) return request;
  if (isCorrection) return { ...request, toolChoice: { type: "none" } };
  const { responseFormat: _format, ...unconstrained } = request;
  const schema = JSON.stringify(request.responseFormat.schema);
  const instruction = `Call tools as needed. Then give your final answer as only JSON that matches this schema: ${schema}`;
  return { ...unconstrained, prompt: appendToSystem(request.prompt, instruction) };
}

/** Returns another form of a rejected prompt, if one could help. Each rewrite applies only once, which bounds retries. */
export function adaptRejectedPrompt(prompt: Prompt, thrown: unknown): Prompt | undefined {
  const isRejected = isPromptRejection(thrown) && !isContextLengthError(thrown);
  const mayLackItem = isRejected || readProperty(thrown, "statusCode") === 404;
  const rewrites = [
    mayLackItem && mentions(thrown, /\bitems?\b|encrypted.content/i) && inlineStoredItems,
    isRejected && mentions(thrown, /tool call id was/i) && shortenToolCallIds,
    mentions(thrown, /must alternate/i) && mergeUserMessages,
    (isRejected || mentions(thrown, /must alternate|unexpected role/i)) && closeToolTurns,
  ];
  for (const rewrite of rewrites) {
    const adapted = rewrite ? rewrite(prompt) : prompt;
    if (adapted.some((message, index) => message !== prompt[index])) return adapted;
  }
  return undefined;
}

/**
 * Servers such as vLLM enforce a response format from the first token, so the model cannot call a tool and guesses
 * instead. That raises no error, so it is assumed of every OpenAI-compatible server except OpenAI's own.
 */
function formatMayBlockTools(model: LanguageModel): boolean {
  if (!/\.(chat|responses)$|^ollama/.test(model.provider) || /^(azure|google)\./.test(model.provider)) return false;
  return !URL.parse(String(findClientEndpoint(model)))?.hostname.endsWith(".openai.com");
}

function appendToSystem(prompt: Prompt, text: string): Prompt {
  const [first] = prompt;
  if (first?.role !== "system") return [{ role: "system", content: text }, ...prompt];
  return prompt.with(0, { ...first, content: `${first.content}\n\n${text}` });
}

/** Mistral rejects a user message directly after a tool result, which a failed or steered turn leaves behind. */
function closeToolTurns(prompt: Prompt): Prompt {
  const bridge: Message = {
    role: "assistant",
    content: [{ type: "text", text: "[Received the tool results above.]" }],
  };
  return prompt.flatMap((message, index) =>
    message.role === "user" && prompt[index - 1]?.role === "tool" ? [bridge, message] : [message],
  );
}

/** Many chat templates require alternating roles. */
function mergeUserMessages(prompt: Prompt): Prompt {
  const merged: Prompt = [];
  for (const message of prompt) {
    const last = merged.at(-1);
    if (message.role !== "user" || last?.role !== "user") merged.push(message);
    else merged[merged.length - 1] = { ...message, content: [...last.content, ...message.content] };
  }
  return merged;
}

/** Mistral requires nine letters or digits, which the calls of another provider's model do not have. */
function shortenToolCallIds(prompt: Prompt): Prompt {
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
function inlineStoredItems(prompt: Prompt): Prompt {
  return prompt.flatMap((message): Prompt => {
    if (message.role !== "assistant" || !message.content.some(isStoredItem)) return [message];
    const content = message.content.flatMap((part) => (isStoredItem(part) ? inlineItem(part) : [part]));
    return content.length > 0 ? [{ ...message, content }] : [];
  });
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
