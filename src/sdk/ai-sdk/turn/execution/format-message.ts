import type { Fields } from "../../durable/fields.ts";
import type { AiSdk } from "../../durable/load-ai-sdk.ts";
import { formatChunk, type UIChunk } from "../../ui-stream/ui-stream-protocol.ts";
import { isSdk6 } from "./adapt-to-sdk-6.ts";

/** Returns the events from which the SDK builds this UI message. */
export function formatMessage(message: unknown, sdk: AiSdk): string {
  const { id, parts, metadata } = message as Fields & { readonly parts: readonly UIChunk[] };
  const start = { type: "start", messageId: id, messageMetadata: metadata };
  const isKnown = ({ type }: UIChunk) => type !== "tool-approval-response" || !isSdk6(sdk);
  return [start, ...parts.flatMap(toPartChunks).filter(isKnown)].map((chunk) => formatChunk(chunk)).join("");
}

function toPartChunks(part: UIChunk, index: number): UIChunk[] {
  const { type, text, providerMetadata, citations, id = `continued-${index}` } = part;
  if (type === "step-start") return [{ type: "start-step" }];
  if (type === "dynamic-tool" || type.startsWith("tool-")) return toToolChunks(part);
  if (type !== "text" && type !== "reasoning") return [part];
  return [
    { type: `${type}-start`, id },
    { type: `${type}-delta`, id, delta: text },
    { type: `${type}-end`, id, providerMetadata, citations },
  ];
}

function toToolChunks(part: UIChunk): UIChunk[] {
  const { type, toolCallId, state, input, rawInput, output, errorText, providerExecuted, toolMetadata, title } = part;
  const common = { toolCallId, providerExecuted, toolMetadata, dynamic: type === "dynamic-tool" || undefined };
  const toolName = part.toolName ?? type.slice("tool-".length);
  const call = { ...common, toolName, title, providerMetadata: part.callProviderMetadata };
  const result = { ...common, providerMetadata: part.resultProviderMetadata };
  if (state === "output-error" && input === undefined)
    return [{ type: "tool-input-error", ...call, input: rawInput, errorText }];
  // A page runs `onToolCall` for every `tool-input-available`, so an answered call gets its input as a delta.
  const chunks: UIChunk[] =
    state === "output-available" || state === "output-error"
      ? [
          { type: "tool-input-start", ...call },
          { type: "tool-input-delta", toolCallId, inputTextDelta: JSON.stringify(input ?? {}) },
        ]
      : [{ type: "tool-input-available", ...call, input }];
  // Only an output clears the `rawInput` that the delta has set.
  if (state === "output-error") chunks.push({ type: "tool-output-available", ...common, output: null });
  if (part.approval) chunks.push(...toApprovalChunks(toolCallId, part.approval as Fields));
  if (state === "output-available") chunks.push({ type: "tool-output-available", ...result, output });
  if (state === "output-error") chunks.push({ type: "tool-output-error", ...result, errorText });
  if (state === "output-denied") chunks.push({ type: "tool-output-denied", toolCallId });
  return chunks;
}

function toApprovalChunks(toolCallId: unknown, approval: Fields): UIChunk[] {
  const { id: approvalId, approved, reason, requestReason, descriptor: approvalDescriptor, ...rest } = approval;
  const request = { ...rest, approvalId, toolCallId, approvalDescriptor, reason: requestReason };
  const response = approved === undefined ? [] : [{ type: "tool-approval-response", approvalId, approved, reason }];
  return [{ ...request, type: "tool-approval-request" }, ...response];
}
