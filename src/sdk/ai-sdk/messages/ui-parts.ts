/** Conversions that the history and the stream share, so that a message looks the same before and after a reload. */
import type { LanguageModelV4FilePart, LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import { isApprovalRequest } from "../../../run/chat/approval-request.ts";
import { type DataPart, hiddenToolErrorText } from "../../../run/chat/chat-details.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { toBase64 } from "../../../storage/checkpoint/codec/base64.ts";
import { needsAnswer, type OpenInterrupt } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { AgentMessage } from "../../agent/messages.ts";
import type { ApprovalRequest } from "../../agent/tools/approval.ts";

/** What clients may see of a conversation. */
export interface Visibility {
  /** Whether clients get the model's reasoning. Default: true. */
  readonly sendReasoning?: boolean;
  /** Whether clients get the error messages of tools, which can contain internal details. Default: false. */
  readonly sendToolErrors?: boolean;
  /** Whether clients see what sub-agents write and which tools they call, while they work. Default: false. */
  readonly sendSubagents?: boolean;
  /**
   * What clients get of a tool call. `model`: the output that the model gets. `result`: the tool's own result, before
   * `toModelOutput`, and its preliminary results as they come. Default: `model`.
   */
  readonly toolOutput?: "model" | "result";
  /** @internal Whether answers carry the parts from which a handler computes their metadata. */
  readonly sendMetadataParts?: boolean;
}

export type MessagePart = AgentMessage["content"][number];

export type ToolOutcome =
  | { readonly state: "output-available"; readonly output: unknown }
  | { readonly state: "output-error"; readonly errorText: string; readonly toolMetadata?: object }
  | {
      readonly state: "output-denied";
      readonly approval: { readonly id: string; readonly approved: false; readonly reason: string | undefined };
    };

/** The outcome of a call whose turn ended before it had a result. The protocol has no final state for that but an error. */
export const unknownOutcome: ToolOutcome = {
  state: "output-error",
  errorText: "The tool call has no result, but it may have taken effect.",
  toolMetadata: { outcome: "unknown" },
};

/** The outcome of a call whose turn ended before anyone had approved it. */
export const notExecutedOutcome: ToolOutcome = {
  state: "output-error",
  errorText: "The tool call was not approved, and did not run.",
  toolMetadata: { outcome: "not-executed" },
};

export function visibleParts({ content }: AgentMessage, { sendReasoning = true }: Visibility): readonly MessagePart[] {
  return content.filter(
    (part) => (sendReasoning || !part.type.startsWith("reasoning")) && !("text" in part && part.text === ""),
  );
}

/** Applications may keep their own data under `sources`, which stays on the server, as does provider metadata. */
export function toSourceParts(sources: AgentMessage["sources"]): { readonly type: string }[] {
  const cited: NonNullable<typeof sources> = Array.isArray(sources) ? sources : [];
  return cited
    .filter((source) => source?.type === "source")
    .map((source) => {
      const { id: sourceId, title } = source;
      return source.sourceType === "url"
        ? { type: "source-url", sourceId, title, url: source.url }
        : { type: "source-document", sourceId, title, mediaType: source.mediaType, filename: source.filename };
    });
}

export function toToolOutcome(
  { toolCallId, output }: { readonly toolCallId: string; readonly output: LanguageModelV4ToolResultOutput },
  { sendToolErrors = false, toolOutput }: Visibility,
  message?: AgentMessage,
): ToolOutcome {
  const result = toolOutput === "result" ? message?.callDetails?.[toolCallId]?.result : undefined;
  if (result !== undefined) return { state: "output-available", output: result };
  switch (output.type) {
    case "execution-denied":
      return { state: "output-denied", approval: { id: toolCallId, approved: false, reason: output.reason } };
    case "error-text":
    case "error-json": {
      const text = output.type === "error-text" ? output.value : JSON.stringify(output.value);
      return { state: "output-error", errorText: sendToolErrors ? text : hiddenToolErrorText };
    }
    case "content":
      return {
        state: "output-available",
        output: output.value.map((part) => (part.type === "file" ? toUIFile(part) : part)),
      };
    default:
      return { state: "output-available", output: output.value };
  }
}

export function dataPartsOf({ callDetails = {} }: AgentMessage): DataPart[] {
  return Object.values(callDetails).flatMap(({ dataParts = [] }) => dataParts);
}

export function toUIFile({
  type,
  mediaType,
  data,
}: { readonly type: string } & Pick<LanguageModelV4FilePart, "mediaType" | "data">): {
  readonly type: string;
  readonly mediaType: string;
  readonly url: string;
} {
  return {
    type,
    mediaType,
    url: data.type === "url" ? String(data.url) : `data:${mediaType};base64,${base64Of(data)}`,
  };
}

/** A reference to a file at the provider has no content that a browser could load. */
function base64Of(data: LanguageModelV4FilePart["data"]): string {
  if (data.type === "text") return toBase64(new TextEncoder().encode(data.text));
  if (data.type !== "data") return "";
  return typeof data.data === "string" ? data.data : toBase64(data.data);
}

export function approvalOf({ value }: OpenInterrupt): ApprovalRequest | undefined {
  return isApprovalRequest(value) ? (value as ApprovalRequest) : undefined;
}

/** Returns the call of a tool without `execute`, whose result the page supplies. */
export function browserCallOf({
  value,
}: OpenInterrupt): { readonly tool: string; readonly toolCallId: string } | undefined {
  if (!isObject(value) || value.type !== "tool-call" || typeof value.toolCallId !== "string") return undefined;
  return { tool: String(value.tool), toolCallId: value.toolCallId };
}

export function toInterruptPart({ id, value }: OpenInterrupt): {
  readonly type: string;
  readonly id: string;
  readonly data: unknown;
} {
  return { type: "data-interrupt", id, data: value ?? null };
}

/** Reports to a page why its answer has paused. The names of signals stay on the server. */
export function toWaitPart(interrupt: OpenInterrupt): {
  readonly type: string;
  readonly data: object;
  readonly transient: true;
} {
  const reason = needsAnswer(interrupt) ? "staff-approval" : interrupt.wait?.kind;
  return { type: "data-wait", data: { reason, untilMs: interrupt.wait?.untilMs }, transient: true };
}
