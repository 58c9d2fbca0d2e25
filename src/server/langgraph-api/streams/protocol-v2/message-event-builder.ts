/** The `messages` channel of protocol v2. Clients keep streamed text even if the state differs, so it must end up right. */

import { hashJson } from "../../../../run/request/metadata.ts";
import { textOfContent, toContentBlocks } from "../../../../storage/checkpoint/langgraph/plain-message-conversion.ts";
import type { FlatMessage } from "../../graphs/message-conversion.ts";
import type { FlatUpdate } from "../flat-message-tracker.ts";
import { isSameToolCall, mergeMessageChunks, reasoningOf } from "../merge-message-chunks.ts";

type Fields = Readonly<Record<string, unknown>>;

/** An event without its sequence number and timestamp. */
export interface EventDraft {
  /** Identifies the event within its run. Clients drop an event whose ID they have seen. */
  readonly key: string;
  readonly method: string;
  readonly namespace: readonly string[];
  readonly node?: string | undefined;
  readonly data: unknown;
  /** Set on the events that supply a stored message in place of its tokens. */
  readonly isFromStore?: true;
}

export type EventSource = Pick<EventDraft, "key" | "namespace" | "node">;

export type TextType = "text" | "reasoning";

export const textTypes: readonly TextType[] = ["text", "reasoning"];

interface OpenMessage {
  readonly source: EventSource;
  /** The content blocks so far, by `text`, `reasoning` or the ID of a tool call. */
  readonly blocks: Map<string, Fields>;
  message?: FlatMessage;
}

interface ForwardedMessage {
  readonly source: EventSource;
  readonly id: string;
  readonly callId: unknown;
  /** The indexes of its content blocks. */
  readonly blocks: Set<number>;
  readonly texts: Record<TextType, string>;
  /** Set after a gap. The stored message supplies the rest. */
  isPaused?: true;
}

export const abandoned: Fields = {
  event: "error",
  code: "aborted",
  message: "The attempt that streamed this message was abandoned.",
};

export class MessageEventBuilder {
  /** The messages that are being built from chunks, by ID. */
  readonly #open: Map<string, OpenMessage> = new Map();
  /** The messages that LangGraph is streaming, by namespace and model call. */
  readonly #forwarding: Map<string, ForwardedMessage> = new Map();
  readonly #finished: Map<string, Pick<ForwardedMessage, "source" | "callId">> = new Map();
  readonly #finishCounts: Map<string, number> = new Map();

  /** Translates a tracker's update. `mayRestart` says that the client can have an unfinished copy from a lost attempt. */
  encode(source: EventSource, update: FlatUpdate, mayRestart = false): EventDraft[] {
    switch (update.type) {
      case "start": {
        // The SDK would wait forever for the text of a message that starts again without having ended.
        const end = mayRestart ? toDrafts({ ...source, key: `${source.key}.restart` }, update.id, [abandoned]) : [];
        return [...end, ...this.append(source, update.chunk)];
      }
      case "delta":
        return this.append(source, update.chunk);
      case "reset":
        return this.#reset(update.id);
      case "complete":
        return update.isStreamed ? this.finish(update.id, update.message) : this.#sendWhole(source, update.message);
    }
  }

  /** Passes on an event that LangGraph made, unless an earlier event of its message was missed. */
  forward(draft: EventDraft): EventDraft[] {
    const { event, run_id, id, index, delta } = draft.data as Fields;
    const stream = `${draft.namespace.join("|")}/${run_id}`;
    if (event === "message-start")
      this.#forwarding.set(stream, {
        source: draft,
        id: String(id),
        callId: run_id,
        blocks: new Set(),
        texts: { text: "", reasoning: "" },
      });
    const message = this.#forwarding.get(stream);
    if (!message || message.isPaused) return [];
    for (const type of textTypes) message.texts[type] += (delta as Fields | undefined)?.[type] ?? "";
    if (typeof index === "number") message.blocks.add(index);
    if (event !== "message-finish") return [draft];
    this.#forwarding.delete(stream);
    this.#finished.set(message.id, { source: message.source, callId: message.callId });
    return [{ ...draft, key: this.#finishKey(message.id) }];
  }

  pauseForwarded(): void {
    for (const message of this.#forwarding.values()) message.isPaused = true;
  }

  /**
   * Ends the unfinished messages that LangGraph was streaming, or only the one with this message or call ID. A stored one
   * is later sent whole.
   */
  abandonForwarded(text: "keep" | "erase", onlyId?: string): EventDraft[] {
    return [...this.#forwarding].flatMap(([stream, { source, id, callId, blocks }]) => {
      if (onlyId !== undefined && onlyId !== id && onlyId !== callId) return [];
      this.#forwarding.delete(stream);
      return toDrafts(
        { ...source, key: `${source.key}.${text}` },
        callId,
        abandonEvents(id, text === "erase" ? [...blocks] : []),
      );
    });
  }

  /** Withdraws a message that LangGraph has finished, because its node is being retried. */
  retractFinished(source: EventSource, id: string): EventDraft[] {
    const message = this.#finished.get(id);
    if (!message) return [];
    this.#finished.delete(id);
    // Clients accept no more events for a finished message, so it starts again without content.
    const events = [{ event: "message-start", id, role: "ai" }, ...abandonEvents(id, [0])];
    return toDrafts({ ...message.source, key: source.key }, message.callId, events);
  }

  append(source: EventSource, chunk: FlatMessage): EventDraft[] {
    const events: Fields[] = [];
    const open: OpenMessage = this.#open.get(chunk.id) ?? { source, blocks: new Map() };
    if (!open.message)
      events.push({ event: "message-start", id: chunk.id, role: chunk.type, tool_call_id: chunk.tool_call_id });
    this.#open.set(chunk.id, open);
    open.message = mergeMessageChunks(open.message, chunk);
    const addDelta = (name: string, empty: Fields, block: Fields, delta: Fields) => {
      if (!open.blocks.has(name))
        events.push({ event: "content-block-start", index: open.blocks.size, content: empty });
      events.push({
        event: "content-block-delta",
        index: [...open.blocks.set(name, block).keys()].indexOf(name),
        delta,
      });
    };
    for (const [type, text] of textsOf(chunk)) {
      const whole = `${open.blocks.get(type)?.[type] ?? ""}${text}`;
      addDelta(type, { type, [type]: "" }, { type, [type]: whole }, { type: `${type}-delta`, [type]: text });
    }
    for (const part of chunk.tool_call_chunks ?? []) {
      const { id, name } = open.message.tool_call_chunks?.find((call) => isSameToolCall(call, part)) ?? {};
      const empty = { type: "tool_call_chunk", id, name, args: "" };
      if (id) addDelta(id, empty, empty, { type: "tool-call-delta", args: part.args ?? "" });
    }
    return toDrafts({ ...open.source, key: source.key }, chunk.id, events);
  }

  /**
   * The start takes the ID of the event that finishes the streamed message. A client that has that event drops the start,
   * and then ignores the rest.
   */
  #sendWhole(source: EventSource, message: FlatMessage): EventDraft[] {
    if (this.#finishCounts.has(message.id)) return [];
    const [start, ...events] = [...this.append(source, message), ...this.finish(message.id, message)];
    const end = events.pop()!;
    const rest = this.#continueForwarded(message, [...events, end]);
    const drafts = rest ?? [
      ...this.abandonForwarded("keep", message.id),
      { ...start!, key: end.key },
      ...events,
      { ...end, key: start!.key },
    ];
    return drafts.map((draft) => ({ ...draft, isFromStore: true }));
  }

  /** Turns a stored message's events into the rest of its unfinished stream, unless that has other text. */
  #continueForwarded(stored: FlatMessage, events: readonly EventDraft[]): EventDraft[] | undefined {
    const [stream, open] = [...this.#forwarding].find(([, { id }]) => id === stored.id) ?? [];
    const whole = new Map(textsOf(stored));
    if (!open || textTypes.some((type) => !(whole.get(type) ?? "").startsWith(open.texts[type]))) return undefined;
    this.#forwarding.delete(stream!);
    const { source, callId, blocks, texts } = open;
    const rest = events.map(({ key, data }) => {
      const { delta } = data as { delta?: Partial<Record<TextType, string>> };
      const type = textTypes.find((name) => delta?.[name]);
      const unsent = type && { delta: { ...delta, [type]: delta![type]!.slice(texts[type].length) } };
      return { ...source, key, method: "messages", data: { ...(data as Fields), ...unsent, run_id: callId } };
    });
    // The stored message may number its blocks differently.
    return [
      ...toDrafts({ ...source, key: `${source.key}.continue` }, callId, emptyBlocks([...blocks].slice(1))),
      ...rest,
    ];
  }

  #reset(id: string): EventDraft[] {
    const { source, blocks } = this.#open.get(id)!;
    this.#open.delete(id);
    return toDrafts({ ...source, key: `${source.key}.retract` }, id, abandonEvents(id, [...[...blocks].keys()]));
  }

  #finishKey(id: string): string {
    const count = (this.#finishCounts.get(id) ?? 0) + 1;
    this.#finishCounts.set(id, count);
    return `finish.${hashJson(id, 16)}.${count}`;
  }

  /** Finishes a streamed message, with its final content if it was stored. */
  finish(id: string, stored?: FlatMessage): EventDraft[] {
    const { source, blocks, message } = this.#open.get(id)!;
    const { content, tool_calls = [], usage_metadata } = stored ?? message!;
    this.#open.delete(id);
    const started = blocks.size;
    for (const [type, text] of stored ? textsOf(stored) : []) blocks.set(type, { type, [type]: text });
    for (const [index, block] of toContentBlocks(content).entries()) {
      if (!/^(text|tool_)/.test(String(block.type))) blocks.set(`content/${index}`, block);
    }
    for (const call of tool_calls) blocks.set(call.id, { ...call, type: "tool_call" });
    const events = [...blocks.values()].flatMap((block, index) => [
      ...(index < started ? [] : [{ event: "content-block-start", index, content: block }]),
      { event: "content-block-finish", index, content: block },
    ]);
    const data = { event: "message-finish", usage: usage_metadata, run_id: id };
    const end = { ...source, key: this.#finishKey(id), method: "messages", data };
    return [...toDrafts({ ...source, key: `${source.key}.finish` }, id, events), end];
  }
}

/** Empties the blocks first, because clients keep showing a message that ends with an error. */
function abandonEvents(id: string, blocks: readonly number[]): Fields[] {
  return [...emptyBlocks(blocks), { ...abandoned, message_id: id }];
}

function emptyBlocks(blocks: readonly number[]): Fields[] {
  return blocks.map((index) => ({ event: "content-block-finish", index, content: { type: "text", text: "" } }));
}

function textsOf(message: FlatMessage): [type: string, text: string][] {
  return Object.entries({ reasoning: reasoningOf(message), text: textOfContent(message.content) }).filter(
    ([, text]) => text !== "",
  );
}

/** Clients use `run_id` to tell apart the messages that one node streams in parallel. */
function toDrafts(source: EventSource, callId: unknown, events: readonly Fields[]): EventDraft[] {
  return events.map((event, index) => ({
    ...source,
    key: `${source.key}.${index}`,
    method: "messages",
    data: { ...event, run_id: callId },
  }));
}
