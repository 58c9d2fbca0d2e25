/**
 * Rebuilds a step that was stopped or failed after its model had called tools. A step is committed only once its tools have
 * finished, so the next turn's model would otherwise know nothing of those calls, and might make them again.
 */
import { getErrorMessage, type LanguageModelV4Content, type LanguageModelV4StreamPart } from "@ai-sdk/provider";
import type { ModelMessage, ToolCallPart, ToolResultPart } from "ai";
import type { DiscardedStep } from "../../../../engine/graph/state/channels.ts";
import { isRemoval } from "../../../../engine/graph/state/messages-channel.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import { decodeValue, encodeValue } from "../../../../storage/checkpoint/codec/state-codec.ts";
import { addIds, applyOmissions } from "../../../agent/context/omit-rejected-content.ts";
import { getToolCalls } from "../../../agent/messages.ts";
import type { DurableState } from "../agent-state.ts";
import type { CallParameters } from "../call-protocol.ts";
import { type AiSdk, loadAiSdk } from "../load-ai-sdk.ts";
import { type OutcomeKey, parseOutcomeKey } from "../recording/call-recorder.ts";
import type { ToolRecord } from "../recording/wrap-tool.ts";
import { fitsInState, fromStored } from "../stored-values.ts";
import { messagesOfCall, type ThreadMessage, toThreadMessages } from "./thread-messages.ts";

type StoredCall = OutcomeKey & { readonly value: unknown };
type ResponsePart = LanguageModelV4Content | LanguageModelV4StreamPart;

/** Returns the messages to add before the new input. */
export async function recoverStep(step: DiscardedStep): Promise<ThreadMessage[]> {
  const { checkpointId, values, writes, input, maxValueBytes } = step;
  const { messages, call } = values as DurableState;
  // Editing or regenerating a turn discards its steps on purpose.
  const isRewrite = (write: unknown) =>
    isRemoval(write) || (isObject(write) && messages.some(({ id }) => id === write.id));
  if (input.flat().some(isRewrite)) return [];
  const sdk = await loadAiSdk();
  const calls = readStoredCalls(writes, sdk);
  const response = readResponse(calls);
  // Without a response, the step was running approved calls of the previous one.
  const results = getToolCalls(response ?? messages.findLast(({ role }) => role === "assistant")).flatMap(
    ({ toolCallId, toolName }): ModelMessage[] => {
      const record = findExecution(toolCallId, calls);
      const output = readOutput(record);
      const writes = record?.toolState && { toolState: record.toolState };
      return output
        ? [{ role: "tool", content: [{ type: "tool-result", toolCallId, toolName, output }], ...writes }]
        : [];
    },
  );
  const prompt = call && response ? messagesOfCall(fromStored(call.parameters, sdk) as CallParameters) : [];
  // The whole response replaces the text that a chat has kept of it.
  const id = messages.at(-1)?.stopped ? messages.at(-1)?.id : undefined;
  const recovered = [
    ...toThreadMessages(prompt),
    ...(response ? [{ ...response, id }] : []),
    ...toThreadMessages(results),
  ];
  const whole = recovered.map((message, index) => ({
    ...message,
    id: message.id ?? `${checkpointId}/recovered/${index}`,
  }));
  // What has failed the step may be a value that the thread cannot store. It would fail every later turn too.
  const withoutContent = addIds(
    [],
    whole.filter(({ role }) => role !== "user"),
  );
  const omitted = whole.map((message) => ({ ...applyOmissions(message, { withoutContent }), id: message.id }));
  // A checkpoint stores only what is added, so a saver's lower limit applies to that. A tenth is left for its other fields.
  const fits = (added: readonly ThreadMessage[]) =>
    fitsInState([...messages, ...added]) && encodeValue([added, input], "messages").length < maxValueBytes * 0.9;
  return [whole, omitted].find(fits) ?? [];
}

function readStoredCalls(writes: DiscardedStep["writes"], sdk: AiSdk): StoredCall[] {
  return writes.flatMap(({ kind, data }) => {
    const write = kind === "done" && decodeValue(data);
    const result = isObject(write) && write.result;
    if (!isObject(result) || typeof result.agentStepKey !== "string" || !("value" in result)) return [];
    return [{ ...parseOutcomeKey(result.agentStepKey), value: fromStored(result.value, sdk) }];
  });
}

/** Keeps only the text and the calls, without the metadata that ties them to reasoning. Returns undefined if there is no call. */
function readResponse(calls: readonly StoredCall[]): ThreadMessage | undefined {
  const [latest] = calls.filter(({ name }) => name === "model").sort((a, b) => b.attempt - a.attempt);
  const { content = [], parts = content } = (latest?.value ?? {}) as Partial<Record<string, ResponsePart[]>>;
  const text = parts
    .map((part) => (part.type === "text" ? part.text : part.type === "text-delta" ? part.delta : ""))
    .join("");
  const toolCalls = parts.flatMap((part): ToolCallPart[] => {
    if (part.type !== "tool-call" || part.providerExecuted) return [];
    const { toolCallId } = part;
    const { toolName = part.toolName, input } = findExecution(toolCallId, calls) ?? {};
    return [
      { type: "tool-call", toolCallId, toolName, input: parseInput(isObject(input) ? toJson(input) : part.input) },
    ];
  });
  if (toolCalls.length === 0) return undefined;
  const texts = text.trim() === "" ? [] : [{ type: "text" as const, text }];
  return toThreadMessages([{ role: "assistant", content: [...texts, ...toolCalls] }])[0];
}

/** Matches by ID alone, because `repairToolCall` may have chosen another tool than the model did. */
function findExecution(
  toolCallId: string,
  calls: readonly StoredCall[],
): (ToolRecord & { readonly toolName: string }) | undefined {
  const call = calls.find(({ name, id }) => name.startsWith("tool ") && id === toolCallId);
  return call && { ...(call.value as ToolRecord), toolName: call.name.slice("tool ".length) };
}

/** Returns undefined unless the tool has finished. The model is then informed that the call may or may not have had its effect. */
function readOutput(record: ToolRecord | undefined): ToolResultPart["output"] | undefined {
  if (!record) return undefined;
  const { outcome, hasModelOutput } = record;
  if ("error" in outcome) return { type: "error-text", value: getErrorMessage(outcome.error) };
  if (hasModelOutput)
    return { type: "text", value: "[The tool ran, but the turn was stopped before its result was read.]" };
  if (typeof outcome.value === "string") return { type: "text", value: outcome.value };
  return { type: "json", value: JSON.parse(toJson(outcome.value)) };
}

function toJson(value: unknown): string {
  return JSON.stringify(value ?? null, (_key, item) => (typeof item === "bigint" ? String(item) : item));
}

/** Providers accept only an object as the input of an earlier call. */
function parseInput(json: string): object {
  try {
    const input: unknown = JSON.parse(json);
    return isObject(input) ? input : {};
  } catch {
    return {};
  }
}
