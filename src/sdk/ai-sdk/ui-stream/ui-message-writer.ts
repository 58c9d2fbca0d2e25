import type { DataPart, StepDetails, ToolOutputEvent, ToolStartEvent } from "../../../run/chat/chat-details.ts";
import { isChildQuestion } from "../../../run/child-ids.ts";
import type { MessageChunk } from "../../../run/events/message-chunk-type.ts";
import type { OpenInterrupt } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { MessageUpdate } from "../../../storage/feed/message-tracker.ts";
import type { AgentMessage } from "../../agent/messages.ts";
import { type MetadataPart, metadataPartsKey, toFinishParts, toStepPart } from "../messages/metadata-parts.ts";
import type { UIMessage } from "../messages/ui-messages.ts";
import {
  approvalOf,
  browserCallOf,
  dataPartsOf,
  type MessagePart,
  type ToolOutcome,
  toInterruptPart,
  toSourceParts,
  toToolOutcome,
  toUIFile,
  toWaitPart,
  unknownOutcome,
  type Visibility,
} from "../messages/ui-parts.ts";
import type { Decision } from "../parse-chat-submission.ts";
import type { NestedCall } from "./answer-cursor.ts";
import { UIStepWriter } from "./ui-step-writer.ts";
import type { UIChunk } from "./ui-stream-protocol.ts";

/** A nested agent's call that the page has lost track of. */
const missedOutcome: ToolOutcome = {
  state: "output-error",
  toolMetadata: { outcome: "unknown" },
  errorText: "The call was approved and may have succeeded, but its result did not reach this page.",
};
/** The results of a child run's tools stay on its own thread, so its card stands only for the decision. */
const forwardedOutcome: ToolOutcome = { state: "output-available", output: "Approval sent to the agent." };

/** Translates a message tracker's updates, and interrupts, to one UI message with a step per model response. */
export class UIMessageWriter {
  readonly #write: (chunk: UIChunk) => void;
  readonly #visibility: Visibility;
  /** The calls without a result, by ID. The client fails on a result for a call that it does not know. */
  readonly #openCalls: Map<string, { readonly toolName: string; hasApproval?: true }> = new Map();
  /** A page that resumes gets the events of these calls after their stored results. */
  readonly #closedCalls: Set<string> = new Set();
  /** The open calls that a later turn has taken over. */
  readonly #movedCalls: Set<string> = new Set();
  readonly #shownInterrupts: Set<string> = new Set();
  readonly #nestedCalls: Set<NestedCall> = new Set();
  /** The JSON of the data parts that the page has, by type and ID. */
  readonly #shownData: Map<string, string> = new Map();
  readonly #steps: StepDetails[] = [];
  #step: UIStepWriter | undefined;
  /** The message being streamed. The protocol has one current step, so parallel messages wait for their commit. */
  #shownId: string | undefined;
  #isWaiting = false;
  #awaitsDecision = false;
  #awaitsResults = false;
  #finishReason: string | undefined;

  constructor(write: (chunk: UIChunk) => void, visibility: Visibility) {
    this.#write = (chunk) => {
      if (chunk.type === "reset-step") this.#shownData.clear();
      write(chunk);
    };
    this.#visibility = visibility;
  }

  get nestedCalls(): readonly NestedCall[] {
    return [...this.#nestedCalls];
  }

  writeUpdate(update: MessageUpdate<MessageChunk, AgentMessage>): void {
    if (update.type === "start") this.#shownId ??= update.id;
    const isShown = update.id === this.#shownId;
    if (update.type === "complete") this.#writeMessage(update.message, isShown);
    else if (isShown && update.type !== "reset") this.#openStep().add(update.chunk);
    else if (isShown) {
      this.#step?.reset();
      this.#shownId = undefined;
    }
  }

  /** Shows a sub-agent's progress as the preliminary output of the call that runs it. */
  writeProgress(toolCallId: string, output: unknown): void {
    if (this.#openCalls.has(toolCallId))
      this.#write({ type: "tool-output-available", toolCallId, output, preliminary: true });
  }

  /** A `durable` agent runs its tools before it commits the response that calls them, so such a call is shown early. */
  writeToolStart({ toolCallId, toolName, input }: Omit<ToolStartEvent, "type">): void {
    if (this.#openCalls.has(toolCallId) || this.#closedCalls.has(toolCallId)) return;
    if (this.#openStep().earlyCalls.has(toolCallId)) return;
    this.#openStep().earlyCalls.add(toolCallId);
    this.#write({ type: "tool-input-available", toolCallId, toolName, input });
  }

  writeToolOutput({ toolCallId, toolName, input, output, preliminary }: ToolOutputEvent): void {
    this.writeToolStart({ toolCallId, toolName, input });
    if (this.#openCalls.has(toolCallId) || this.#step?.earlyCalls.has(toolCallId))
      this.#write({ type: "tool-output-available", toolCallId, output, ...(preliminary && { preliminary }) });
  }

  /** A part arrives twice: when its tool sends it, and with the tool's stored result. */
  writeData(part: DataPart): void {
    const [key, json] = [`${part.type}/${part.id}`, JSON.stringify(part.data)];
    if (this.#shownData.get(key) !== json) this.#write({ ...part });
    this.#shownData.set(key, json);
  }

  #writeMetadataPart(part: MetadataPart): void {
    if (this.#visibility.sendMetadataParts) this.#write({ type: metadataPartsKey, part });
  }

  /** Registers a nested agent's call whose approval card the client has answered. */
  addNestedCall(call: NestedCall): void {
    this.#nestedCalls.add(call);
    this.#openCalls.set(call.approvalId, { toolName: "", hasApproval: true });
  }

  /** Completes the approval cards of the calls that a nested agent's message answers. */
  writeNestedResults({ content }: AgentMessage): void {
    for (const part of content) {
      if (part.type !== "tool-result") continue;
      const call = this.nestedCalls.find(({ toolCallId }) => toolCallId === part.toolCallId);
      if (!call) continue;
      const outcome = toToolOutcome(part, this.#visibility);
      const isHidden = outcome.state === "output-available" && !this.#visibility.sendSubagents;
      this.#nestedCalls.delete(call);
      this.#closeCall(call.approvalId, isHidden ? { ...outcome, output: null } : outcome);
    }
  }

  /** Once the answer has moved on, a card whose result was missed can only reflect the decision. */
  #closeNestedCalls(): void {
    for (const { approvalId: id, approved } of this.#nestedCalls) {
      const denied = { state: "output-denied", approval: { id, approved: false, reason: undefined } } as const;
      const accepted = isChildQuestion(id) ? forwardedOutcome : missedOutcome;
      this.#closeCall(id, approved ? accepted : denied);
    }
    this.#nestedCalls.clear();
  }

  #openStep(): UIStepWriter {
    this.#step ??= new UIStepWriter(this.#write);
    return this.#step;
  }

  #writeMessage(message: AgentMessage, isShown: boolean): void {
    const { role, content, finishReason, stopped, sources, stepDetails, unfinishedCalls = [] } = message;
    if (role === "tool") for (const [index, part] of content.entries()) this.#writePart(part, index, message);
    for (const part of dataPartsOf(message)) this.writeData(part);
    if (role !== "assistant") return;
    const step = this.#openStep();
    if (isShown) step.endText();
    else step.reset();
    for (const [index, part] of content.entries()) {
      if (index >= step.partCount || part.type === "tool-call") this.#writePart(part, index, message);
    }
    for (const { toolCallId, status } of unfinishedCalls)
      if (status === "awaiting-staff" || status === "decided") this.#movedCalls.add(toolCallId);
    for (const source of toSourceParts(sources)) this.#write(source);
    this.#closeNestedCalls();
    if (stopped) this.#write({ type: "message-metadata", messageMetadata: { stopped } });
    if (stepDetails) {
      this.#steps.push(stepDetails);
      this.#writeMetadataPart(toStepPart(stepDetails));
    }
    this.#write({ type: "finish-step" });
    this.#step = undefined;
    this.#shownId = undefined;
    this.#finishReason = finishReason;
  }

  /** Pass `decisions` if the interrupts are being answered. */
  writeInterrupts(interrupts: readonly OpenInterrupt[], decisions?: ReadonlyMap<string, Decision>): void {
    this.#isWaiting = interrupts.length > 0 && !decisions;
    const browserCalls = interrupts.filter((interrupt) => this.#isOpenBrowserCall(interrupt));
    this.writeAwaitedCalls(browserCalls.map((interrupt) => browserCallOf(interrupt)!.toolCallId));
    let hasNestedStep = false;
    for (const interrupt of interrupts.filter(({ id }) => !this.#shownInterrupts.has(id))) {
      const { id: approvalId } = interrupt;
      this.#shownInterrupts.add(approvalId);
      const approval = approvalOf(interrupt);
      if (!approval) {
        if (!browserCalls.includes(interrupt)) this.#write(toInterruptPart(interrupt));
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
      const decision = decisions?.get(approvalId);
      this.#awaitsDecision ||= !decision;
      if (!decision) continue;
      this.#write({ type: "tool-approval-response", approvalId, ...decision });
      if (!isOwnCall) this.addNestedCall({ approvalId, toolCallId: approval.toolCallId, approved: decision.approved });
    }
  }

  /** Lists the results that the page must send, for `approvalsAreAnswered`. An empty list withdraws the previous one. */
  writeAwaitedCalls(awaitedToolCalls: readonly string[]): void {
    if (awaitedToolCalls.length === 0 && !this.#awaitsResults) return;
    this.#awaitsResults = awaitedToolCalls.length > 0;
    this.#write({ type: "message-metadata", messageMetadata: { awaitedToolCalls } });
  }

  #isOpenBrowserCall(interrupt: OpenInterrupt): boolean {
    const call = browserCallOf(interrupt);
    return call !== undefined && this.#openCalls.get(call.toolCallId)?.toolName === call.tool;
  }

  /** Keeps the open calls open, because they continue after these waits. */
  writeWaits(waits: readonly OpenInterrupt[]): void {
    this.#isWaiting ||= waits.length > 0;
    for (const wait of waits) this.#write(toWaitPart(wait));
  }

  /** Lists the calls that would have no result if the message ended. A pause keeps them open, unless the answer is cut off. */
  listAbandonedCalls(isCutOff: boolean): string[] {
    return this.#isWaiting && !isCutOff ? [] : [...this.#openCalls.keys()].filter((id) => !this.#movedCalls.has(id));
  }

  /** Ends a call as the history shows it, unless it is unfinished there too. */
  writeStoredOutcome(toolCallId: string, parts: UIMessage["parts"]): void {
    const part = parts.findLast((each) => each.toolCallId === toolCallId);
    const { state, output, errorText, toolMetadata, approval } = part ?? { type: "" };
    if (String(state).startsWith("output-"))
      this.#closeCall(toolCallId, { state, output, errorText, toolMetadata, approval } as ToolOutcome);
  }

  /** With `errorText`, the page shows an error, and the open questions and calls can still be answered. */
  finish(errorText?: string): void {
    this.#step?.reset();
    if (!this.#isWaiting) {
      this.#closeNestedCalls();
      this.#abandonOpenCalls();
    } else if (!this.#awaitsDecision && [...this.#openCalls.values()].some(({ hasApproval }) => hasApproval)) {
      // An approved call has paused. While it is in the last step, `useChat` would send its approval again.
      this.#write({ type: "start-step" });
      // The client publishes a new step only with its next change.
      this.#write({ type: "message-metadata", messageMetadata: {} });
    }
    for (const part of toFinishParts(this.#steps)) this.#writeMetadataPart(part);
    if (errorText !== undefined) this.#write({ type: "error", errorText });
    else this.#write({ type: "finish", finishReason: this.#isWaiting ? "tool-calls" : (this.#finishReason ?? "stop") });
  }

  abort(): void {
    this.#step?.endText();
    this.#abandonOpenCalls();
    this.#write({ type: "abort" });
  }

  fail(errorText: string): void {
    this.#step?.reset();
    this.#abandonOpenCalls();
    this.#write({ type: "error", errorText });
  }

  #writePart(part: MessagePart, index: number, message: AgentMessage): void {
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
      if (!this.#step?.earlyCalls.has(toolCallId))
        this.#write({ type: "tool-input-available", toolCallId, toolName, input, providerExecuted });
    } else if (part.type === "tool-result") {
      this.#closeCall(part.toolCallId, toToolOutcome(part, this.#visibility, message));
    }
  }

  #closeCall(toolCallId: string, outcome: ToolOutcome): void {
    const call = this.#openCalls.get(toolCallId);
    if (!call) return;
    this.#openCalls.delete(toolCallId);
    this.#closedCalls.add(toolCallId);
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
    this.writeAwaitedCalls([]);
    for (const toolCallId of this.listAbandonedCalls(true)) this.#closeCall(toolCallId, unknownOutcome);
  }
}
