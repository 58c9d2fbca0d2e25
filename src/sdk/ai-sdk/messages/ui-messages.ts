/** Converts a stored conversation to the AI SDK's `UIMessage` format. */
import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import { isCall } from "../../../run/chat/repeat-staff-requests.ts";
import { onlyRepeatsCalls } from "../../../run/chat/unfinished-calls.ts";
import type { OpenInterrupt } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { AgentMessage } from "../../agent/messages.ts";
import { listUnexecutedCalls } from "./list-unexecuted-calls.ts";
import { metadataPartsKey, toFinishParts, toStepPart } from "./metadata-parts.ts";
import { type ChatConversation, splitChatTurns } from "./split-chat-turns.ts";
import {
  approvalOf,
  browserCallOf,
  dataPartsOf,
  type MessagePart,
  notExecutedOutcome,
  toInterruptPart,
  toSourceParts,
  toToolOutcome,
  toUIFile,
  unknownOutcome,
  type Visibility,
  visibleParts,
} from "./ui-parts.ts";

export interface UIMessage {
  readonly id: string;
  readonly role: "user" | "assistant";
  readonly metadata?: unknown;
  readonly parts: readonly UIPart[];
}

interface UIPart {
  readonly type: string;
  readonly [field: string]: unknown;
}

export function toUIMessages(conversation: ChatConversation, visibility: Visibility): UIMessage[] {
  const { messages, interrupts, waits = [], runId, undelivered = 0, stoppedIds, failure } = conversation;
  const unexecuted = listUnexecutedCalls(conversation);
  const repeatedTaskIds = new Set(
    messages.flatMap(({ repeatedCalls = [] }) => repeatedCalls.map(({ taskId }) => taskId)),
  );
  return splitChatTurns(messages).flatMap(({ question, answerId, replies }, index, turns) => {
    const isUnfinished =
      index === turns.length - 1 - undelivered && (runId !== undefined || interrupts.length + waits.length > 0);
    const { parts, calls, awaitingStaff } = toAnswerParts(replies, repeatedTaskIds, visibility);
    const awaitedToolCalls = isUnfinished ? addInterrupts(parts, interrupts) : [];
    if (!isUnfinished)
      for (const call of parts.filter((part) => isOpenCall(part) && !awaitingStaff.has(part)))
        Object.assign(call, unexecuted.has(calls.get(call)!) ? notExecutedOutcome : unknownOutcome);
    const last = replies.findLast((reply) => !onlyRepeatsCalls(reply));
    // An answer that was stopped in a tool, or before its first word, has no text that could carry the mark.
    const isIncomplete =
      last?.role !== "assistant" || last.content.some((part) => part.type === "tool-call" && !part.providerExecuted);
    const hasFailed = failure !== undefined && index === turns.length - 1;
    const stopped = last?.stopped || (isIncomplete && !isUnfinished && !hasFailed && stoppedIds?.has(question?.id));
    if (stopped && parts.length === 0) parts.push({ type: "step-start" });
    const status = stopped ? { stopped } : awaitedToolCalls.length > 0 && { awaitedToolCalls };
    const start = question?.answerMetadata;
    const steps = replies.flatMap(({ stepDetails }) => stepDetails ?? []);
    const hasFinish = !stopped && !(isUnfinished && runId !== undefined);
    const answer: UIMessage = {
      id: answerId,
      role: "assistant",
      parts,
      ...((status || start !== undefined) && { metadata: status ? { ...(start as object), ...status } : start }),
      ...(visibility.sendMetadataParts && {
        [metadataPartsKey]: [...steps.map(toStepPart), ...toFinishParts(hasFinish ? steps : [])],
      }),
    };
    return [...(question ? [toUserMessage(question)] : []), ...(parts.length > 0 ? [answer] : [])];
  });
}

function toUserMessage({ id = "", content, metadata }: AgentMessage & { readonly metadata?: unknown }): UIMessage {
  return { id, role: "user", metadata, parts: content.flatMap(toUIPart) };
}

/** A call that awaits staff is shown once: in the latest turn that has repeated it, or else in its own. */
function toAnswerParts(
  replies: readonly AgentMessage[],
  repeatedTaskIds: ReadonlySet<string>,
  visibility: Visibility,
): {
  readonly parts: UIPart[];
  /** The stored call of each tool part. */
  readonly calls: ReadonlyMap<UIPart, MessagePart>;
  readonly awaitingStaff: ReadonlySet<UIPart>;
} {
  const parts: UIPart[] = [];
  const calls = new Map<UIPart, MessagePart>();
  const awaitingStaff = new Set<UIPart>();
  for (const message of replies) {
    const { unfinishedCalls = [] } = message;
    const isMoved = (part: MessagePart) =>
      unfinishedCalls.some(
        (call) => isCall(part, call.toolCallId) && "taskId" in call && repeatedTaskIds.has(call.taskId),
      );
    if (message.role === "assistant" && !(message.content.length > 0 && message.content.every(isMoved)))
      parts.push({ type: "step-start" });
    for (const part of visibleParts(message, visibility).filter((each) => !isMoved(each))) {
      if (part.type !== "tool-result") parts.push(...toUIPart(part));
      else
        Object.assign(
          findOpenCall(parts, part.toolCallId, part.toolName) ?? {},
          toToolOutcome(part, visibility, message),
        );
      if (part.type === "tool-call") calls.set(parts.at(-1)!, part);
    }
    for (const part of dataPartsOf(message)) {
      const position = parts.findIndex(({ type, id }) => type === part.type && id === part.id);
      parts[position < 0 ? parts.length : position] = { ...part };
    }
    for (const call of unfinishedCalls) {
      const part = parts.findLast((each) => isOpenCall(each) && each.toolCallId === call.toolCallId);
      if (part && call.status === "awaiting-staff") awaitingStaff.add(part);
      if (part && call.status === "decided" && call.output)
        Object.assign(
          part,
          toToolOutcome({ ...call, output: call.output as LanguageModelV4ToolResultOutput }, visibility),
        );
    }
    parts.push(...toSourceParts(message.sources));
  }
  return { parts, calls, awaitingStaff };
}

function toUIPart(part: MessagePart): UIPart[] {
  switch (part.type) {
    case "text":
    case "reasoning":
      return [{ type: part.type, text: part.text }];
    case "file":
      return [{ ...toUIFile(part), filename: part.filename }];
    case "reasoning-file":
      return [toUIFile(part)];
    case "tool-call": {
      const { toolName, toolCallId, input, providerExecuted } = part;
      return [{ type: `tool-${toolName}`, toolCallId, state: "input-available", input, providerExecuted }];
    }
    default:
      return [];
  }
}

/**
 * Returns the IDs of the calls whose results the page must supply. The calls of nested agents are not in the conversation,
 * so their approval requests get a step of their own.
 */
function addInterrupts(parts: UIPart[], interrupts: readonly OpenInterrupt[]): string[] {
  const awaited: string[] = [];
  const nested: UIPart[] = [];
  for (const interrupt of interrupts) {
    const approval = approvalOf(interrupt);
    if (!approval) {
      const call = browserCallOf(interrupt);
      if (call && findOpenCall(parts, call.toolCallId, call.tool)) awaited.push(call.toolCallId);
      else parts.push(toInterruptPart(interrupt));
      continue;
    }
    const { tool, toolCallId, input } = approval;
    const request = { state: "approval-requested", approval: { id: interrupt.id } };
    const call = findOpenCall(parts, toolCallId, tool);
    if (call) Object.assign(call, request);
    else nested.push({ type: `tool-${tool}`, toolCallId: interrupt.id, input, ...request });
  }
  if (nested.length > 0) parts.push({ type: "step-start" }, ...nested);
  return awaited;
}

function findOpenCall(parts: readonly UIPart[], toolCallId: string, toolName: string): UIPart | undefined {
  return parts.findLast(
    (part) => isOpenCall(part) && part.toolCallId === toolCallId && part.type === `tool-${toolName}`,
  );
}

function isOpenCall({ state }: UIPart): boolean {
  return state === "input-available";
}
