/** Converts a run's events and stored messages to the server-sent events of one assistant message. */

import {
  isDataEvent,
  type ToolOutputEvent,
  type ToolStartEvent,
  toolOutputEventType,
  toolStartEventType,
} from "../../../run/chat/chat-details.ts";
import type { MessageChunk } from "../../../run/events/message-chunk-type.ts";
import { textOfTokens, unpackTokens } from "../../../run/events/packed-model-tokens.ts";
import type { RunEvent } from "../../../run/events/run-event.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { AgentMessageTracker } from "../../../storage/feed/agent-message-tracker.ts";
import type { MessageUpdate } from "../../../storage/feed/message-tracker.ts";
import { gapAffects } from "../../../storage/feed/notices.ts";
import type { AgentMessage } from "../../agent/messages.ts";
import { messagesOf } from "../messages/messages-from-state-update.ts";
import { type ChatConversation, splitChatTurns } from "../messages/split-chat-turns.ts";
import { type Visibility, visibleParts } from "../messages/ui-parts.ts";
import { type AnswerCursor, writeAnswerCursor } from "./answer-cursor.ts";
import { SubagentProgressTracker } from "./subagent-progress.ts";
import { UIMessageWriter } from "./ui-message-writer.ts";
import { formatChunk, type UIChunk } from "./ui-stream-protocol.ts";

export class AnswerEncoder {
  readonly writer: UIMessageWriter;
  readonly #from: AnswerCursor;
  readonly #visibility: Visibility;
  readonly #sendsIds: boolean;
  readonly #tracker: AgentMessageTracker<AgentMessage> = new AgentMessageTracker();
  readonly #subagents: SubagentProgressTracker;
  /** The draft of an agent that is a subgraph node. The conversation gets its messages only when that node ends. */
  #nestedDraft: { readonly ns: string; readonly id: string } | undefined;
  /** The packed tokens of a message share one payload, which is decoded once. */
  #payload: { readonly data: Uint8Array; readonly decoded: readonly unknown[] } | undefined;
  /** The answer to a steering message also gets the events of its run's earlier calls, which belong to the previous answer. */
  #storedCallIds: ReadonlySet<string> = new Set();
  #steps = 0;
  #unsent = "";
  #hasStartMetadata = false;

  /** Nothing is sent for the steps before `from`. */
  constructor(from: AnswerCursor, visibility: Visibility, sendsIds: boolean) {
    this.#from = from;
    this.#visibility = visibility;
    this.#sendsIds = sendsIds;
    this.writer = new UIMessageWriter((chunk) => this.#write(chunk), visibility);
    this.#subagents = new SubagentProgressTracker((toolCallId, output) =>
      this.writer.writeProgress(toolCallId, output),
    );
    this.#restoreNestedCalls();
  }

  /** Returns the first event of a response that continues from what has been written. */
  startEvent(): string {
    return formatChunk({ type: "start", messageId: this.#from.answerId }, this.#eventId());
  }

  /** Returns the events written since the last call. */
  take(): string {
    const text = this.#unsent;
    this.#unsent = "";
    return text;
  }

  writeStored({ messages }: ChatConversation): void {
    const turn = splitChatTurns(messages).find(({ answerId }) => answerId === this.#from.answerId);
    const messageMetadata = this.#hasStartMetadata ? undefined : turn?.question?.answerMetadata;
    if (messageMetadata !== undefined) this.#write({ type: "message-metadata", messageMetadata });
    this.#hasStartMetadata ||= turn !== undefined;
    this.#complete(turn?.replies ?? []);
    this.#tracker.markStored(messages.map(({ id }) => id));
    const parts = messages.flatMap(({ role, content }) => (role === "tool" ? content : []));
    this.#storedCallIds = new Set(parts.flatMap((part) => (part.type === "tool-result" ? [part.toolCallId] : [])));
  }

  writeEvent(received: RunEvent): void {
    const event = received.kind === "messages" ? received : unpackTokens(received, true)[0]!;
    const { kind, ns, attempt, data } = event;
    if (kind === "messages") this.#writeToken(event);
    else if (kind === "custom") this.#writeCustom(decodeValue(data), ns);
    else if (kind === "updates" && ns === "") this.#complete(messagesOf(decodeValue(data)));
    else if (kind === "updates")
      for (const message of messagesOf(decodeValue(data))) this.writer.writeNestedResults(message);
    else if (kind === "retract") {
      this.discardDrafts();
      this.#subagents.retract();
    } else if (kind === "gap" && gapAffects(event, ["messages"])) {
      this.#tracker.gap(attempt);
      this.#subagents.gap(attempt);
    }
  }

  discardDrafts(): void {
    this.#apply(this.#tracker.retract());
  }

  #writeToken({ ns, attempt, data, tokens }: RunEvent): void {
    const { sendSubagents = false, sendReasoning = true } = this.#visibility;
    if (ns !== "" && !sendSubagents) return;
    if (this.#payload?.data !== data) this.#payload = { data, decoded: [decodeValue(data)].flat() };
    const [fields, metadata] = this.#payload.decoded;
    if (!isObject(fields) || !isObject(metadata) || (fields.type === "reasoning-delta" && !sendReasoning)) return;
    const chunk = tokens ? { ...fields, delta: textOfTokens(tokens.text) } : fields;
    const { parentToolCallId, graph } = metadata;
    if (typeof parentToolCallId === "string") this.#subagents.apply(parentToolCallId, String(graph), chunk, attempt);
    else this.#writeAnswerToken(chunk, ns, attempt);
  }

  /** A subgraph's response gives way to the next one, because it is not stored before that starts. */
  #writeAnswerToken(chunk: Readonly<Record<string, unknown>>, ns: string, attempt: number): void {
    const nested = this.#nestedDraft;
    if (nested && nested.id !== chunk.id && (ns === "" || ns === nested.ns)) {
      this.#apply(this.#tracker.retract(nested.id));
      this.#nestedDraft = undefined;
    }
    if (ns !== "" && (!this.#nestedDraft || this.#tracker.isStored(this.#nestedDraft.id)))
      this.#nestedDraft = { ns, id: String(chunk.id) };
    this.#apply(this.#tracker.apply(chunk, attempt));
  }

  /** By default, a data part is not stored, so it is transient: it reaches `onData` but not the message. */
  #writeCustom(event: unknown, ns: string): void {
    if (isDataEvent(event)) {
      const { type, id, data = null, transient } = event;
      if (transient === false && typeof id === "string" && ns === "") this.writer.writeData({ type, id, data });
      else this.#write({ type, data, transient: true });
    } else if (isObject(event) && event.type === toolOutputEventType && this.#visibility.toolOutput === "result")
      this.writer.writeToolOutput(event as unknown as ToolOutputEvent);
    else if (isObject(event) && event.type === toolStartEventType && !this.#storedCallIds.has(String(event.toolCallId)))
      this.writer.writeToolStart(event as unknown as ToolStartEvent);
  }

  #complete(messages: readonly AgentMessage[]): void {
    const visible = messages.map((message) => ({ ...message, content: visibleParts(message, this.#visibility) }));
    if (messages.some(({ role }) => role === "assistant")) this.#subagents.clear();
    this.#apply(this.#tracker.complete(visible as AgentMessage[]));
  }

  #apply(updates: readonly MessageUpdate<MessageChunk, AgentMessage>[]): void {
    for (const update of updates) this.writer.writeUpdate(update);
  }

  #write(chunk: UIChunk): void {
    const isNew = this.#steps >= this.#from.steps;
    const endsStep = chunk.type === "finish-step";
    if (endsStep) this.#steps++;
    if (isNew) this.#unsent += formatChunk(chunk, endsStep ? this.#eventId() : undefined);
    else this.#restoreNestedCalls();
  }

  #restoreNestedCalls(): void {
    if (this.#steps === this.#from.steps) for (const call of this.#from.nestedCalls) this.writer.addNestedCall(call);
  }

  #eventId(): string | undefined {
    if (!this.#sendsIds) return undefined;
    const current = { ...this.#from, steps: this.#steps, nestedCalls: this.writer.nestedCalls };
    return writeAnswerCursor(this.#steps < this.#from.steps ? this.#from : current);
  }
}
