/** Validates a model response and converts it to an assistant message. */
import type { LanguageModelV4Content, LanguageModelV4GenerateResult } from "@ai-sdk/provider";
import { AgentmaticError } from "../../../../errors.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import type { AgentMessage } from "../../messages.ts";

export type AssistantMessage = Extract<AgentMessage, { role: "assistant" }>;
type Part = AssistantMessage["content"][number];

/**
 * Converts a model response to the message that is stored in the conversation.
 *
 * @throws `Unavailable` if the model finished with an error, or `Unsupported` if it requests provider-side approval.
 */
export function toAssistantMessage(result: LanguageModelV4GenerateResult, id: string): AssistantMessage {
  const finishReason = result.finishReason.unified;
  if (finishReason === "error" || finishReason === "interrupted") {
    throw new AgentmaticError(
      "Unavailable",
      `The model finished with an error (${result.finishReason.raw ?? "no reason given"})`,
    );
  }
  const content: Part[] = [];
  for (const item of result.content) {
    const part = hasContent(item) ? toMessagePart(item) : undefined;
    if (part) content.push(withOptions(part, item));
  }
  const sources = result.content.filter((part) => part.type === "source");
  const { warnings } = result;
  const message: AssistantMessage = {
    role: "assistant",
    content,
    id,
    ...(sources.length > 0 && { sources }),
    ...(warnings?.length > 0 && { warnings }),
  };
  return finishReason === "stop" || finishReason === "tool-calls" ? message : { ...message, finishReason };
}

/**
 * Returns the content without the tool calls of a response that was cut short. Providers report a truncated call with
 * empty or partial arguments that can pass validation, and the calls before it are only part of the model's plan.
 */
export function dropIncompleteCalls({
  content,
  finishReason,
}: LanguageModelV4GenerateResult): LanguageModelV4Content[] {
  if (finishReason.unified === "stop" || finishReason.unified === "tool-calls") return content;
  return content.filter((part) => {
    if (part.type !== "tool-call") return true;
    if (part.providerExecuted) {
      return content.some((other) => other.type === "tool-result" && other.toolCallId === part.toolCallId);
    }
    // Some compatible servers end a complete response with a reason that the provider package does not know.
    return finishReason.unified === "other" && part.input.trim() !== "";
  });
}

/**
 * Validates the shape of a third-party provider's response. Throws `Unavailable` with the path of the invalid field.
 */
export function checkResponse(result: unknown): void {
  const { content, finishReason, usage }: { [field: string]: unknown } = isObject(result) ? result : {};
  if (!Array.isArray(content)) throw malformedResponseError("content");
  for (let index = 0; index < content.length; index++) {
    const part: unknown = content[index];
    if (!isObject(part) || part.type === undefined) throw malformedResponseError(`content[${index}]`);
    if (part.type === "tool-call" && typeof part.input !== "string") {
      throw malformedResponseError(`content[${index}].input`);
    }
  }
  if (!isObject(finishReason)) throw malformedResponseError("finishReason");
  if (!isObject(usage)) throw malformedResponseError("usage");
}

export function malformedResponseError(path: string): AgentmaticError {
  return new AgentmaticError(
    "Unavailable",
    `The model provider returned a malformed response. Invalid or missing: ${path}`,
  );
}

/** Returns false for an empty text part, which some providers reject in later prompts. */
export function hasContent(part: LanguageModelV4Content): boolean {
  if (part.type !== "text" && part.type !== "reasoning") return true;
  return part.text !== "" || part.providerMetadata !== undefined;
}

/** Converts one content part. Sources are stored beside the content, because prompts cannot contain them. */
function toMessagePart(content: LanguageModelV4Content): Part | undefined {
  switch (content.type) {
    case "text":
      return { type: "text", text: content.text };
    case "reasoning":
      return { type: "reasoning", text: content.text };
    case "file":
    case "reasoning-file":
      return { type: content.type, mediaType: content.mediaType, data: content.data };
    case "custom":
      return { type: "custom", kind: content.kind };
    case "tool-call": {
      const { toolCallId, toolName, providerExecuted } = content;
      const input = parseToolInput(content.input);
      const call = { type: "tool-call", toolCallId, toolName, input } as const;
      return providerExecuted === undefined ? call : { ...call, providerExecuted };
    }
    case "tool-result": {
      if (content.preliminary) return undefined;
      const { toolCallId, toolName, result, isError } = content;
      const output = { type: isError ? "error-json" : "json", value: result } as const;
      return { type: "tool-result", toolCallId, toolName, output };
    }
    case "source":
      return undefined;
    case "tool-approval-request":
      throw new AgentmaticError(
        "Unsupported",
        "Approval of provider-executed tools is not supported. Disable approval for this tool in the provider's options.",
      );
  }
}

/** Parses tool arguments, treating empty text as no arguments. A string result is always the raw, unparsed text. */
function parseToolInput(text: string): unknown {
  if (text.trim() === "") return {};
  try {
    const input: unknown = JSON.parse(text);
    return typeof input === "string" ? text : input;
  } catch {
    return text;
  }
}

/** Copies provider metadata to `providerOptions`, because providers expect it back in later prompts. */
function withOptions(part: Part, { providerMetadata }: LanguageModelV4Content): Part {
  return providerMetadata ? { ...part, providerOptions: providerMetadata } : part;
}
