/**
 * The tokens of one message differ only in their text, so a worker encodes the rest of the payload once, as a template.
 * A packed event carries that template and any number of tokens. Unpacking splices bytes and decodes nothing.
 */
import type { RunEvent } from "./run-event.ts";

/** JSON escapes every line break, so this cannot occur within a token. */
const tokenStart = "\n";
const encoder = new TextEncoder();

/** Converts a token to its form in `PackedTokens.text`. */
export function packToken(token: string): string {
  return tokenStart + JSON.stringify(token).slice(1, -1);
}

/** Returns one event with the tokens of both, or undefined unless they are packed events of the same message. */
export function concatTokens(first: RunEvent, second: RunEvent): RunEvent | undefined {
  if (!first.tokens || !second.tokens || first.data !== second.data) return undefined;
  return { ...first, tokens: { offset: first.tokens.offset, text: first.tokens.text + second.tokens.text } };
}

/** Returns one ordinary event per token or, with `merge`, one for all. An ordinary event is returned as it is. */
export function unpackTokens(event: RunEvent, merge = false): RunEvent[] {
  if (!event.tokens) return [event];
  const { tokens, ...header } = event;
  const texts = merge ? [tokens.text.replaceAll(tokenStart, "")] : tokens.text.split(tokenStart).slice(1);
  return texts.map((text) => ({ ...header, data: insertBytes(event.data, tokens.offset, encoder.encode(text)) }));
}

function insertBytes(template: Uint8Array, offset: number, inserted: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(template.length + inserted.length);
  bytes.set(template);
  bytes.copyWithin(offset + inserted.length, offset, template.length);
  bytes.set(inserted, offset);
  return bytes;
}
