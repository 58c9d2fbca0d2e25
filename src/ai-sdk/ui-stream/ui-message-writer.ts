import type { AgentMessage } from "../../agent/messages.ts";
import type { OpenInterrupt } from "../../checkpoint/decode-stored-interrupts.ts";
import type { MessageChunk } from "../../run/events/message-chunk-type.ts";
import type { Decision } from "../parse-chat-submission.ts";
import {
  abandoned,
  approvalOf,
  type MessagePart,
  type ToolOutcome,
  toInterruptPart,
  toToolOutcome,
  toUIFile,
  toWaitPart,
  type Visibility,
  visibleParts,
} from "../ui-parts.ts";
import type { UIChunk } from "./ui-chunk-log.ts";
import { UncommittedStepStream } from "./uncommitted-step-stream.ts";

/**
 * Writes tokens and stored messages as the chunks of one UI message, with a step per model response. Tokens are only a
 * preview: the stored message replaces them if they differ, so the client always ends up with what the store has.
 */
export class UIMessageWriter {
  readonly #write: (chunk: UIChunk) => void;
  readonly #visibility: Visibility;
  /** The calls without a result, by ID. The client fails on a result for a call that it does not know. */
  readonly #openCalls: Map<string, { readonly toolName: string; hasApproval?: true }> = new Map();
  readonly #shownInterrupts: Set<string> = new Set();
  #draft: UncommittedStepStream | undefined;
  #skipsTokens = false;
  #isWaiting = false;
  #finishReason: string | undefined;

  constructor(write: (chunk: UIChunk) => void, visibility: Visibility) {
    this.#write = write;
    this.#visibility = visibility;
  }

  writeToken(chunk: MessageChunk): void {
    if (this.#skipsTokens || (chunk.type === "reasoning-delta" && this.#visibility.sendReasoning === false)) return;
    this.#draft ??= new UncommittedStepStream(this.#write);
    this.#draft.add(chunk);
  }

  /** Withdraws the tokens of a lost attempt. */
  retract(): void {
    this.#draft?.reset();
    this.#skipsTokens = false;
  }

  /** Ignores tokens until the next stored message, so that the client never shows text with a hole in it. */
  skipTokens(): void {
    this.#skipsTokens = true;
  }

  writeMessage(message: AgentMessage): void {
    this.#skipsTokens = false;
    const parts = visibleParts(message, this.#visibility);
    if (message.role === "tool") for (const [index, part] of parts.entries()) this.#writePart(part, index);
    if (message.role !== "assistant") return;
    const streamedCount = (this.#draft ?? new UncommittedStepStream(this.#write)).reconcile(parts);
    for (const [index, part] of parts.entries()) {
      if (index >= streamedCount || part.type === "tool-call") this.#writePart(part, index);
    }
    this.#write({ type: "finish-step" });
    this.#draft = undefined;
    this.#finishReason = message.finishReason;
  }

  /** Pass `decisions` if the interrupts are being answered. */
  writeInterrupts(interrupts: readonly OpenInterrupt[], decisions?: ReadonlyMap<string, Decision>): void {
    this.#isWaiting = interrupts.length > 0 && !decisions;
    let hasNestedStep = false;
    for (const interrupt of interrupts.filter(({ id }) => !this.#shownInterrupts.has(id))) {
      const { id: approvalId } = interrupt;
      this.#shownInterrupts.add(approvalId);
      const approval = approvalOf(interrupt);
      if (!approval) {
        this.#write(toInterruptPart(interrupt));
        continue;
      }
      const call = this.#openCalls.get(approval.toolCallId);
      const isOwnCall = call?.toolName === approval.tool;
      const toolCallId = isOwnCall ? approval.toolCallId : approvalId;
      if (isOwnCall) call.hasApproval = true;
      else {
        // `useChat` sends decisions once the last step has no open call, so a nested agent's calls get their own step.
        if (!hasNestedStep) this.#write({ type: "start-step" });
        hasNestedStep = true;
        this.#write({ type: "tool-input-available", toolCallId, toolName: approval.tool, input: approval.input });
      }
      this.#write({ type: "tool-approval-request", approvalId, toolCallId });
      if (decisions?.has(approvalId))
        this.#write({ type: "tool-approval-response", approvalId, ...decisions.get(approvalId) });
    }
  }

  /** Keeps the open calls open, because they continue after these waits. */
  writeWaits(waits: readonly OpenInterrupt[]): void {
    this.#isWaiting ||= waits.length > 0;
    for (const wait of waits) this.#write(toWaitPart(wait));
  }

  finish(): void {
    this.#draft?.reset();
    if (!this.#isWaiting) this.#abandonOpenCalls();
    this.#write({ type: "finish", finishReason: this.#isWaiting ? "tool-calls" : (this.#finishReason ?? "stop") });
  }

  abort(): void {
    this.#draft?.endText();
    this.#abandonOpenCalls();
    this.#write({ type: "abort" });
  }

  fail(errorText: string): void {
    this.#draft?.reset();
    this.#write({ type: "error", errorText });
  }

  #writePart(part: MessagePart, index: number): void {
    if (part.type === "text" || part.type === "reasoning") {
      const id = String(index);
      this.#write({ type: `${part.type}-start`, id });
      this.#write({ type: `${part.type}-delta`, id, delta: part.text });
      this.#write({ type: `${part.type}-end`, id });
    } else if (part.type === "file" || part.type === "reasoning-file") {
      this.#write(toUIFile(part));
    } else if (part.type === "tool-call") {
      const { toolCallId, toolName, input, providerExecuted } = part;
      this.#openCalls.set(toolCallId, { toolName });
      this.#write({ type: "tool-input-available", toolCallId, toolName, input, providerExecuted });
    } else if (part.type === "tool-result") {
      this.#closeCall(part.toolCallId, toToolOutcome(part, this.#visibility));
    }
  }

  #closeCall(toolCallId: string, outcome: ToolOutcome): void {
    const call = this.#openCalls.get(toolCallId);
    if (!call) return;
    this.#openCalls.delete(toolCallId);
    if (outcome.state !== "output-denied") {
      const { state, ...fields } = outcome;
      this.#write({ type: `tool-${state}`, toolCallId, ...fields });
      return;
    }
    // The client's type for a denied call requires its approval, which a replay has not sent.
    if (!call.hasApproval) {
      const { id: approvalId, ...decision } = outcome.approval;
      this.#write({ type: "tool-approval-request", approvalId, toolCallId });
      this.#write({ type: "tool-approval-response", approvalId, ...decision });
    }
    this.#write({ type: "tool-output-denied", toolCallId });
  }

  #abandonOpenCalls(): void {
    for (const toolCallId of this.#openCalls.keys()) this.#closeCall(toolCallId, abandoned);
  }
}
