/** Creates the `messages` events of one task as packed events, so that a token costs no serialization. */
import { findTokenOffset, maxTokenLength, packToken } from "../../run/events/packed-model-tokens.ts";
import type { RunEvent } from "../../run/events/run-event.ts";
import { isPlainObject } from "../../run/request/field-validators.ts";

type Fields = Readonly<Record<string, unknown>>;

interface Template {
  readonly chunk: Fields;
  readonly metadata: Fields;
  /** The event of a chunk whose `delta` is empty. */
  readonly event: RunEvent;
  readonly offset: number;
}

export class TokenEventPacker {
  readonly #createEvent: (chunk: unknown, metadata: Fields) => RunEvent;
  #template: Template | undefined;

  constructor(createEvent: (chunk: unknown, metadata: Fields) => RunEvent) {
    this.#createEvent = createEvent;
  }

  /** Returns a packed event for a flat chunk with a string `delta`, and an ordinary event for any other. */
  pack(chunk: unknown, metadata: Fields): RunEvent {
    if (isPlainObject(chunk) && typeof chunk.delta === "string" && chunk.delta.length <= maxTokenLength) {
      const template = this.#templateFor({ ...chunk, delta: "" }, { ...metadata });
      if (template) return { ...template.event, tokens: { offset: template.offset, text: packToken(chunk.delta) } };
    }
    return this.#createEvent(chunk, metadata);
  }

  #templateFor(chunk: Fields, metadata: Fields): Template | undefined {
    const last = this.#template;
    if (last && hasSameFields(last.chunk, chunk) && hasSameFields(last.metadata, metadata)) return last;
    // A nested object could be modified between two tokens without the comparison noticing.
    if (!isFlat(chunk) || !isFlat(metadata)) return undefined;
    const event = this.#createEvent(chunk, metadata);
    const probe = this.#createEvent({ ...chunk, delta: "x" }, metadata).data;
    const offset = findTokenOffset(event.data, probe);
    if (offset === undefined) return undefined;
    this.#template = { chunk, metadata, event, offset };
    return this.#template;
  }
}

function hasSameFields(a: Fields, b: Fields): boolean {
  const keys = Object.keys(a);
  return keys.length === Object.keys(b).length && keys.every((key) => key in b && Object.is(a[key], b[key]));
}

function isFlat(fields: Fields): boolean {
  return Object.values(fields).every((value) => value === null || typeof value !== "object");
}
