/**
 * Avoids serializing a message's IDs and metadata again for each token that a model streams.
 *
 * The packer fingerprints each chunk with its text removed. When two consecutive chunks match, it serializes the chunk with the texts ""
 * and "x". The first payload is the template, and the first byte that differs is where the text belongs. Each matching chunk then becomes
 * that template plus its own text, which `unpackTokens` splices together for the reader.
 */
import { findTokenOffset, maxTokenLength, packToken } from "../../../../src/run/events/packed-model-tokens.ts";
import type { RunEvent } from "../../../../src/run/events/run-event.ts";
import { isObject } from "../../../../src/run/request/field-validators.ts";
import { type Fingerprint, fingerprintOf, isLangChainMessage, isSameFingerprint } from "../values/value-fingerprint.ts";
import type { LangGraphChunk } from "./stream-graph.ts";

type Message = Readonly<Record<string, unknown>>;
type ToEvent = (chunk: LangGraphChunk) => Promise<RunEvent>;

/** The `params` of a protocol event. */
interface TextDelta {
  readonly data: { readonly delta: { readonly text: string } };
}

interface Template {
  readonly event: RunEvent;
  readonly offset: number | undefined;
}

/** A reader may merge packed tokens into one chunk. LangChain's `concat` would add up these fields, so a chunk with any is not packed. */
const additiveFields = ["tool_calls", "tool_call_chunks", "invalid_tool_calls", "additional_kwargs", "usage_metadata"];

export class MessageChunkPacker {
  /** The fingerprint of the previous chunk without its text, and its template once a second chunk has matched. */
  #last: { readonly fingerprint: Fingerprint; template?: Template } | undefined;

  /** Returns a packed event if a `messages` chunk differs from the previous one only in its text, or else an ordinary one. */
  async pack(chunk: LangGraphChunk, toEvent: ToEvent): Promise<RunEvent> {
    const [path, mode, data] = chunk;
    const [message, metadata] = data as readonly unknown[];
    if (!isTextChunk(message)) return await toEvent(chunk);
    const withText = (content: string): LangGraphChunk => [path, mode, [withContent(message, content), metadata]];
    return await this.#pack(chunk, message.content, withText, toEvent);
  }

  /** Like `pack`, for a chunk whose data is a text delta of stream protocol v2. */
  packDelta(chunk: readonly [readonly string[], string, TextDelta], toEvent: ToEvent): Promise<RunEvent> {
    const [path, mode, { data, ...source }] = chunk;
    const withText = (text: string): LangGraphChunk => [
      path,
      mode,
      { ...source, data: { ...data, delta: { ...data.delta, text } } },
    ];
    return this.#pack(chunk, data.delta.text, withText, toEvent);
  }

  async #pack(
    chunk: LangGraphChunk,
    text: string,
    withText: (text: string) => LangGraphChunk,
    toEvent: ToEvent,
  ): Promise<RunEvent> {
    const fingerprint = text.length <= maxTokenLength ? fingerprintOf(withText("")) : undefined;
    const last = this.#last;
    if (!fingerprint || !last || !isSameFingerprint(last.fingerprint, fingerprint)) {
      this.#last = fingerprint && { fingerprint };
      return await toEvent(chunk);
    }
    if (!last.template) {
      const [event, probe] = await Promise.all([toEvent(withText("")), toEvent(withText("x"))]);
      last.template = { event, offset: findTokenOffset(event.data, probe.data) };
    }
    const { event, offset } = last.template;
    return offset === undefined ? await toEvent(chunk) : { ...event, tokens: { offset, text: packToken(text) } };
  }
}

export function isTextDelta(params: { readonly data: unknown }): params is TextDelta {
  const delta = isObject(params.data) && params.data.delta;
  return isObject(delta) && delta.type === "text-delta" && typeof delta.text === "string";
}

function isTextChunk(message: unknown): message is Message & { readonly content: string } {
  if (!isLangChainMessage(message) || typeof message.content !== "string" || !message.tool_call_chunks) return false;
  return additiveFields.every((name) => Object.keys(message[name] ?? {}).length === 0);
}

function withContent(message: Message, content: string): Message {
  const lc_kwargs = { ...(message.lc_kwargs as object), content };
  return Object.assign(Object.create(Object.getPrototypeOf(message)), message, { content, lc_kwargs });
}
