/** The `messages` channel of protocol v2. Clients keep streamed text even if the state differs, so it must end up right. */
import { type FlatMessage, textOfContent, toContentBlocks } from "../../graphs/message-conversion.ts";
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
}

export type EventSource = Pick<EventDraft, "key" | "namespace" | "node">;

interface OpenMessage {
  readonly source: EventSource;
  /** The content blocks so far, by `text`, `reasoning` or the ID of a tool call. */
  readonly blocks: Map<string, Fields>;
  message?: FlatMessage;
  isPaused?: boolean;
}

export class MessageEventBuilder {
  /** The messages that are being built from chunks, by ID. */
  readonly #open: Map<string, OpenMessage> = new Map();
  /** The IDs of the messages that LangGraph is streaming, by namespace and model call. */
  readonly #forwarding: Map<string, string> = new Map();
  readonly #finishedIds: Set<string> = new Set();

  /** Passes on an event that LangGraph made, unless the start of its message was missed. */
  forward(draft: EventDraft): EventDraft[] {
    const { event, id, run_id } = draft.data as Fields;
    const stream = `${draft.namespace.join("|")}/${run_id}`;
    if (event === "message-start") this.#forwarding.set(stream, String(id));
    const messageId = this.#forwarding.get(stream);
    if (messageId === undefined) return [];
    if (event === "message-finish") this.#finishedIds.add(messageId);
    return [draft];
  }

  append(source: EventSource, chunk: FlatMessage): EventDraft[] {
    const events: Fields[] = [];
    const open: OpenMessage = this.#open.get(chunk.id) ?? { source, blocks: new Map() };
    if (open.isPaused) return [];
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

  /** Finishes a stored message with its final content. It is sent whole if its tokens were missed. */
  commit(source: EventSource, message: FlatMessage): EventDraft[] {
    if (this.#finishedIds.has(message.id)) return [];
    const open = this.#open.get(message.id);
    const unsent = open ? this.#appendRemainder(open, message) : this.append(source, message);
    return [...unsent, ...this.#finish(message, textsOf(message))];
  }

  /** Withholds the tokens that follow a gap, which would leave a hole in the text. `commit` sends the remainder. */
  pauseOpenMessages(): void {
    for (const open of this.#open.values()) open.isPaused = true;
  }

  /** Finishes the messages that were streamed but not stored. */
  finishAll(): EventDraft[] {
    return [...this.#open.values()].flatMap(({ message }) => this.#finish(message!, []));
  }

  /**
   * Ends the unfinished message with this ID, or all of them, with an error. If a message started again without that,
   * an SDK client would wait forever for its first version.
   */
  retract(messageId: string | undefined): EventDraft[] {
    const retracted = [...this.#open].filter(([id]) => messageId === undefined || id === messageId);
    const error = { event: "error", code: "aborted", message: "The attempt that streamed this message was abandoned." };
    for (const [id] of retracted) this.#open.delete(id);
    return retracted.flatMap(([id, { source }]) => toDrafts({ ...source, key: `${source.key}.retract` }, id, [error]));
  }

  /** Forgets the unfinished messages without telling the client. */
  discard(): void {
    this.#open.clear();
    this.#forwarding.clear();
  }

  #appendRemainder(open: OpenMessage, stored: FlatMessage): EventDraft[] {
    if (!open.isPaused) return [];
    open.isPaused = false;
    const remainder = (whole: string, sent: string) => (whole.startsWith(sent) ? whole.slice(sent.length) : "");
    const chunk = {
      type: stored.type,
      id: stored.id,
      content: remainder(textOfContent(stored.content), textOfContent(open.message?.content)),
      additional_kwargs: { reasoning_content: remainder(reasoningOf(stored), reasoningOf(open.message)) },
    };
    return this.append({ ...open.source, key: `${open.source.key}.remainder` }, chunk);
  }

  #finish(
    { id, content, tool_calls = [], usage_metadata }: FlatMessage,
    texts: readonly [string, string][],
  ): EventDraft[] {
    const { source, blocks } = this.#open.get(id)!;
    this.#open.delete(id);
    this.#finishedIds.add(id);
    const started = blocks.size;
    for (const [type, text] of texts) blocks.set(type, { type, [type]: text });
    for (const [index, block] of toContentBlocks(content).entries()) {
      if (!/^(text|tool_)/.test(String(block.type))) blocks.set(`content/${index}`, block);
    }
    for (const call of tool_calls) blocks.set(call.id, { ...call, type: "tool_call" });
    const events = [...blocks.values()].flatMap((block, index) => [
      ...(index < started ? [] : [{ event: "content-block-start", index, content: block }]),
      { event: "content-block-finish", index, content: block },
    ]);
    return toDrafts({ ...source, key: `${source.key}.finish` }, id, [
      ...events,
      { event: "message-finish", usage: usage_metadata },
    ]);
  }
}

function textsOf(message: FlatMessage): [type: string, text: string][] {
  return Object.entries({ reasoning: reasoningOf(message), text: textOfContent(message.content) }).filter(
    ([, text]) => text !== "",
  );
}

/** Clients use `run_id` to tell apart the messages that one node streams in parallel. */
function toDrafts(source: EventSource, messageId: string, events: readonly Fields[]): EventDraft[] {
  return events.map((event, index) => ({
    ...source,
    key: `${source.key}.${index}`,
    method: "messages",
    data: { ...event, run_id: messageId },
  }));
}
