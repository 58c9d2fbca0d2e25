/**
 * Lets the SDK's `message.text` complete after its tokens have left the worker. The SDK reconnects without a cursor, appends
 * every delta, and drops repeated event IDs. A stored message must therefore be split and numbered exactly as it was streamed.
 */
import { AgentmaticError } from "../../../../errors.ts";
import { hashJson } from "../../../../run/request/metadata.ts";
import { ignoreWithheld } from "../../record-store.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import type { SequencedEvent } from "./event-encoder.ts";
import { abandoned, type EventSource, type TextType, textTypes } from "./message-event-builder.ts";

interface MessageEventData {
  readonly event: string;
  readonly id: string;
  readonly run_id?: string;
  readonly delta?: Partial<Record<TextType, string>>;
}

/** How one message was streamed, without its text. */
interface MessageLayout {
  readonly id: string;
  readonly callId: string | undefined;
  readonly start: EventSource;
  /** The keys of the events that ended earlier drafts. */
  readonly abortKeys: readonly string[];
  readonly tokens: Record<TextType, [key: string, length: number][]>;
  readonly textHash: string;
}

interface Draft extends Omit<MessageLayout, "textHash"> {
  readonly texts: Record<TextType, string>;
}

interface StoredLayouts {
  readonly layouts: readonly MessageLayout[];
  /** The messages during which a client disconnected. */
  readonly interruptedIds: readonly string[];
}

/** Per run. The oldest messages are dropped first. */
const maxTokens = 20_000;
const maxMessages = 20;
/** Longer than a client keeps trying to reconnect. */
const ttlMs = 3_600_000;

export class TokenBoundaryLog {
  readonly #call: ApiCall;
  readonly #key: string;
  /** By namespace and model call, like `#abortKeys`. */
  readonly #drafts: Map<string, Draft> = new Map();
  readonly #abortKeys: Map<string, string[]> = new Map();
  #saved: Promise<unknown> = Promise.resolve();
  #loaded: Promise<StoredLayouts> | undefined;

  constructor(call: ApiCall, runId: string) {
    this.#call = call;
    this.#key = `tokens.${hashJson(runId, 32)}`;
  }

  get openIds(): string[] {
    return [...this.#drafts.values()].map(({ id }) => id);
  }

  /** Stores the layout of each message that finishes. A partial one would repeat text at a client that got further. */
  record(events: readonly SequencedEvent[]): void {
    for (const { method, key, namespace, node, data, isFromStore } of events) {
      if (method !== "messages") continue;
      const { event, id, run_id: callId, delta } = data as MessageEventData;
      const stream = `${namespace.join("|")}/${callId}`;
      if (isFromStore || event === "error") this.#drafts.delete(stream);
      const abortKeys = this.#abortKeys.get(stream) ?? [];
      if (event === "error") this.#abortKeys.set(stream, [...abortKeys, key]);
      if (event === "message-start" && !isFromStore) {
        const empty = { tokens: { text: [], reasoning: [] }, texts: { text: "", reasoning: "" } };
        this.#drafts.set(stream, { id, callId, start: { key, namespace, node }, abortKeys, ...empty });
      }
      const draft = this.#drafts.get(stream);
      if (!draft) continue;
      for (const type of textTypes) {
        if (!delta?.[type]) continue;
        draft.texts[type] += delta[type];
        draft.tokens[type].push([key, delta[type].length]);
      }
      if (event === "message-finish" && this.#drafts.delete(stream)) this.#saveLayout(draft);
    }
  }

  markInterrupted(ids: readonly string[]): void {
    this.#save((stored) => ({ ...stored, interruptedIds: [...stored.interruptedIds, ...ids].slice(-maxMessages) }));
  }

  async readInterruptedIds(): Promise<readonly string[]> {
    return (await this.#load()).interruptedIds;
  }

  /** Gives the messages that are sent whole from the store their original events, where those are known. */
  async restore(events: readonly SequencedEvent[]): Promise<SequencedEvent[]> {
    const first = events.findIndex((event) => event.isFromStore && dataOf(event).event === "message-start");
    if (first < 0) return [...events];
    const end = events.findIndex((event, at) => at > first && dataOf(event).event === "message-finish") + 1;
    const whole = events.slice(first, end);
    const layout = (await this.#load()).layouts.find(({ id }) => id === dataOf(whole[0]!).id);
    const restored = layout ? applyLayout(whole, layout) : whole;
    return [...events.slice(0, first), ...restored, ...(await this.restore(events.slice(end)))];
  }

  #load(): Promise<StoredLayouts> {
    this.#loaded ??= this.#read();
    return this.#loaded;
  }

  /** The record has the residency rule of the subscriber that wrote it, which may be narrower than the run's. */
  async #read(): Promise<StoredLayouts> {
    const stored = await this.#call.records.get<StoredLayouts>("streamed-messages", this.#key).catch(ignoreWithheld);
    return stored ?? { layouts: [], interruptedIds: [] };
  }

  #saveLayout({ texts, ...draft }: Draft): void {
    if (countTokens(draft) === 0) return;
    const layout = { ...draft, textHash: hashTexts(textTypes.map((type) => texts[type])) };
    this.#save((stored) => {
      const layouts = [...stored.layouts.filter(({ id }) => id !== layout.id), layout].slice(-maxMessages);
      while (layouts.reduce((total, each) => total + countTokens(each), 0) > maxTokens) layouts.shift();
      return { ...stored, layouts };
    });
  }

  /** Saves in the background. Tokens must not wait for the store, and a read-only caller cannot write to it. */
  #save(change: (stored: StoredLayouts) => StoredLayouts): void {
    const { records, ports } = this.#call;
    this.#saved = this.#saved
      .then(() => records.update("streamed-messages", this.#key, async () => change(await this.#read()), { ttlMs }))
      .catch((thrown) =>
        ports.logger.log("debug", "Failed to store token boundaries", { code: AgentmaticError.from(thrown).code }),
      );
  }
}

function applyLayout(whole: readonly SequencedEvent[], layout: MessageLayout): readonly SequencedEvent[] {
  const { start, callId, abortKeys, tokens, textHash } = layout;
  const texts = textTypes.map((type) => whole.map((event) => dataOf(event).delta?.[type] ?? "").join(""));
  // The node may have edited the message.
  if (hashTexts(texts) !== textHash) return whole;
  return whole.flatMap((event) => {
    const data = dataOf(event);
    const resend = (key: string, fields: object) => ({ ...event, ...start, key, data: { ...fields, run_id: callId } });
    if (data.event === "message-start")
      return [...abortKeys.map((key) => resend(key, abandoned)), resend(start.key, data)];
    // A whole message starts with the key that finishes the streamed one.
    if (data.event === "message-finish") return [resend(whole[0]!.key, data)];
    const type = textTypes.find((name) => data.delta?.[name]);
    if (!type) return [resend(event.key, data)];
    let end = 0;
    return tokens[type].map(([key, length]) => {
      end += length;
      return resend(key, { ...data, delta: { ...data.delta, [type]: data.delta![type]!.slice(end - length, end) } });
    });
  });
}

function dataOf({ data }: SequencedEvent): MessageEventData {
  return data as MessageEventData;
}

function countTokens({ tokens }: Pick<MessageLayout, "tokens">): number {
  return tokens.text.length + tokens.reasoning.length;
}

function hashTexts(texts: readonly string[]): string {
  return hashJson(texts, 8);
}
