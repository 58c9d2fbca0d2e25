import type { AgentMessage } from "../../agent/messages.ts";
import { throwIfFailed } from "../../api/invoke-result.ts";
import { decodeValue } from "../../checkpoint/codec/state-codec.ts";
import { AgentmaticError } from "../../errors.ts";
import { isAnswerRejection } from "../../run/chain-links.ts";
import type { MessageChunk } from "../../run/events/message-chunk-type.ts";
import type { RunEvent } from "../../run/events/run-event.ts";
import { isObject } from "../../run/request/field-validators.ts";
import type { RunHandle } from "../../run/runner-interface.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import type { ChatThread } from "../chat-thread.ts";
import { messagesOf } from "../messages-from-state-update.ts";
import type { Decision } from "../parse-chat-submission.ts";
import { type ChatConversation, lastTurn, splitChatTurns } from "../split-chat-turns.ts";
import type { Visibility } from "../ui-parts.ts";
import { UIChunkLog } from "./ui-chunk-log.ts";
import { UIMessageWriter } from "./ui-message-writer.ts";

export interface AnswerOptions extends Visibility {
  readonly maxWaitMs: number;
  readonly onError?: (error: unknown) => unknown;
}

/** Follows a run, whether or not a client is connected, and records it as one assistant message for the UI. */
export class AssistantAnswerStream {
  readonly #thread: ChatThread;
  readonly #options: AnswerOptions;
  readonly #id: string;
  readonly #log: UIChunkLog;
  readonly #writer: UIMessageWriter;
  /** A message can arrive both from the store and as an event. */
  readonly #seenIds: Set<string | undefined>;
  /** The number of chunks that describe what earlier runs added to this answer. */
  readonly #earlierChunks: number;

  constructor(
    thread: ChatThread,
    conversation: ChatConversation,
    options: AnswerOptions,
    decisions?: ReadonlyMap<string, Decision>,
  ) {
    const { answerId, replies } = lastTurn(conversation);
    this.#thread = thread;
    this.#options = options;
    this.#id = answerId;
    this.#log = new UIChunkLog(answerId);
    this.#writer = new UIMessageWriter((chunk) => this.#log.append(chunk), options);
    this.#seenIds = new Set(conversation.messages.map(({ id }) => id));
    for (const message of replies) this.#writer.writeMessage(message);
    this.#writer.writeInterrupts(conversation.interrupts, decisions);
    this.#earlierChunks = this.#log.length;
  }

  /** Streams the answer from its start. */
  replay(): Response {
    return this.#log.toResponse(0);
  }

  /** Streams only what this run adds, for a client that already shows the rest. */
  continuation(): Response {
    return this.#log.toResponse(this.#earlierChunks);
  }

  /** Ends an answer that has no unfinished run. */
  finish(): void {
    this.#writer.finish();
    this.#log.close();
  }

  /** Records a run that was just started, and so delivers all of its events. */
  follow(run: RunHandle): Promise<void> {
    return this.#record(run.runId, async () => {
      const end = await this.#read(run);
      if (end.status === "succeeded" && end.attempt === 1) return end;
      return await this.#followWaits(end);
    });
  }

  /** Records a run that started elsewhere. The store supplies the messages that precede its events. */
  join(runId: string): Promise<void> {
    return this.#record(runId, async () => {
      const run = await this.#thread.join(runId);
      run.end.catch(() => undefined);
      let isFirst = true;
      for await (const event of run.events) {
        if (isFirst) this.#writeStored(await this.#thread.load());
        isFirst = false;
        this.#writeEvent(event);
      }
      return await this.#followWaits(await run.end);
    });
  }

  async #record(runId: string, readRun: () => Promise<RunEnd>): Promise<void> {
    try {
      const end = await readRun();
      if (end.status === "cancelled") return this.#writer.abort();
      throwIfFailed(end);
      this.#writer.finish();
    } catch (thrown) {
      const text = this.#options.onError?.(thrown);
      const { code } = AgentmaticError.from(thrown);
      this.#writer.fail(typeof text === "string" ? text : `The answer failed (${code}, run ${runId}).`);
    } finally {
      this.#log.close();
    }
  }

  async #read(run: RunHandle): Promise<RunEnd> {
    run.end.catch(() => undefined);
    for await (const event of run.events) this.#writeEvent(event);
    return await run.end;
  }

  /** Adds what a run has stored, and records the runs that continue it until the answer ends or needs this client. */
  async #followWaits(first: RunEnd): Promise<RunEnd> {
    for (let end = first; ; ) {
      if (end.status !== "succeeded" && end.status !== "interrupted") return end;
      const conversation = await this.#thread.loadCheckpoint(end.checkpointId);
      const { interrupts, waits = [] } = conversation;
      this.#writeStored(conversation);
      this.#writer.writeInterrupts(interrupts);
      this.#writer.writeWaits(waits);
      if (end.status === "succeeded" || interrupts.length > 0) return end;
      // Without waits, either a wake run has already ended them or the run stopped at a breakpoint.
      const next = await this.#thread.followWait(end.runId, waits.length > 0 ? this.#options.maxWaitMs : 0);
      if (next === "still-waiting") return end;
      if (next === "replaced") return { ...end, status: "cancelled" };
      const nextEnd = await this.#read(next);
      if (!isAnswerRejection(nextEnd.error)) end = nextEnd;
    }
  }

  #writeEvent({ kind, ns, data }: RunEvent): void {
    if (kind === "retract") this.#writer.retract();
    else if (kind === "gap") this.#writer.skipTokens();
    else if (kind === "custom") this.#writeCustom(decodeValue(data));
    // Nested agents have conversations of their own.
    else if (ns !== "") return;
    else if (kind === "updates") this.#writeMessages(messagesOf(decodeValue(data)));
    else if (kind === "messages") this.#writeToken((decodeValue(data) as [unknown])[0]);
  }

  #writeToken(chunk: unknown): void {
    if (!isObject(chunk) || typeof chunk.id !== "string" || this.#seenIds.has(chunk.id) || this.#log.isFull) return;
    this.#writer.writeToken(chunk as MessageChunk);
  }

  /** Custom events are not stored, so they are transient: they reach `onData` but not the message. */
  #writeCustom(event: unknown): void {
    if (!isObject(event) || typeof event.type !== "string" || !event.type.startsWith("data-") || this.#log.isFull)
      return;
    this.#log.append({ type: event.type, data: event.data ?? null, transient: true });
  }

  #writeStored({ messages }: ChatConversation): void {
    this.#writeMessages(splitChatTurns(messages).find(({ answerId }) => answerId === this.#id)?.replies ?? []);
  }

  #writeMessages(messages: readonly AgentMessage[]): void {
    for (const message of messages) {
      if (message.id !== undefined && this.#seenIds.has(message.id)) continue;
      this.#seenIds.add(message.id);
      this.#writer.writeMessage(message);
    }
  }
}
