/**
 * The tokens of one message differ only in their text, so a worker encodes the rest of the payload once, as a template.
 * A packed event carries that template and any number of tokens. Unpacking splices bytes and decodes nothing.
 */
import { type EventNumber, isLater, type RunEvent } from "./run-event.ts";

/** JSON escapes every line break, so this cannot occur within a token. */
const tokenStart = "\n";
const encoder = new TextEncoder();

/** Longer text gains nothing from packing, and is subject to the codec's size limit. */
export const maxTokenLength: number = 16 * 1024;

/**
 * Finds a token's place by comparing the payloads of an empty token and of "x". Returns undefined if there is not exactly
 * one, as in the error payload of a chunk that cannot be serialized.
 */
export function findTokenOffset(template: Uint8Array, probe: Uint8Array): number | undefined {
  return probe.length === template.length + 1 ? probe.findIndex((byte, index) => byte !== template[index]) : undefined;
}

/** Converts a token to its form in `PackedTokens.text`. */
export function packToken(token: string): string {
  return tokenStart + JSON.stringify(token).slice(1, -1);
}

/** Returns the concatenated tokens of a `PackedTokens.text`. */
export function textOfTokens(text: string): string {
  const escaped = text.replaceAll(tokenStart, "");
  return escaped.includes("\\") ? JSON.parse(`"${escaped}"`) : escaped;
}

export function countTokens(text: string): number {
  let count = 0;
  for (let at = text.indexOf(tokenStart); at >= 0; at = text.indexOf(tokenStart, at + 1)) count++;
  return count;
}

/** Whether both are packed events of the same message, with no other event or commit between them. */
export function continuesTokens(first: RunEvent, { data, tokens, stamp }: RunEvent): boolean {
  if (!first.tokens || !tokens || first.data !== data) return false;
  if (!first.stamp || !stamp) return first.stamp === stamp;
  return stamp.afterSeq === first.stamp.afterSeq && stamp.index === first.stamp.index + countTokens(tokens.text);
}

/** Returns one event with the tokens of both, or undefined unless the second continues the first. */
export function concatTokens(first: RunEvent, second: RunEvent): RunEvent | undefined {
  if (!continuesTokens(first, second)) return undefined;
  return { ...second, tokens: { offset: first.tokens!.offset, text: first.tokens!.text + second.tokens!.text } };
}

/** Returns the part of an event that follows `last`, or undefined if there is none. */
export function eventAfter(event: RunEvent, last: EventNumber | undefined): RunEvent | undefined {
  const { stamp, tokens } = event;
  if (!stamp || !last) return event;
  if (!isLater(stamp, last)) return undefined;
  const newCount = stamp.index - last.index;
  if (!tokens || stamp.epoch !== last.epoch || countTokens(tokens.text) <= newCount) return event;
  const text = tokenStart + tokens.text.split(tokenStart).slice(-newCount).join(tokenStart);
  return { ...event, tokens: { offset: tokens.offset, text } };
}

/** Returns one ordinary event per token or, with `merge`, one for all. An ordinary event is returned as it is. */
export function unpackTokens(event: RunEvent, merge = false): RunEvent[] {
  if (!event.tokens) return [event];
  const { tokens, ...header } = event;
  const { stamp } = event;
  const texts = merge ? [tokens.text.replaceAll(tokenStart, "")] : tokens.text.split(tokenStart).slice(1);
  return texts.map((text, at) => {
    const unpacked = { ...header, data: insertBytes(event.data, tokens.offset, encoder.encode(text)) };
    const following = texts.length - 1 - at;
    if (stamp && following > 0) unpacked.stamp = { ...stamp, index: stamp.index - following };
    return unpacked;
  });
}

function insertBytes(template: Uint8Array, offset: number, inserted: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(template.length + inserted.length);
  bytes.set(template);
  bytes.copyWithin(offset + inserted.length, offset, template.length);
  bytes.set(inserted, offset);
  return bytes;
}
