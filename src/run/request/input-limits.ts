/** Limits on the size of requests, checked before they are parsed. */
import { AgentmaticError } from "../../errors.ts";

/**
 * The most JSON values (scalars, arrays and objects) in one request or run input. A byte limit alone does not bound memory:
 * `{},` takes 3 bytes as text and about 64 on the heap.
 */
export const maxInputValues = 1_000_000;

/** Every value takes at least two bytes, in JSON and in protobuf, so shorter input needs no counting. */
export const minBytesToCount: number = 2 * maxInputValues;

/** The error for input over a size limit. HTTP routes answer it with 413. */
export function inputTooLarge(field: string, unit: "bytes" | "values", max: number): AgentmaticError {
  const message = `${field}: exceeds the limit of ${max} ${unit}. Store large data elsewhere and pass a reference to it.`;
  return new AgentmaticError("ResourceExhausted", message, { details: { reason: "tooLarge", field, unit, max } });
}

export function isInputTooLarge({ code, details }: AgentmaticError): boolean {
  return code === "ResourceExhausted" && details?.reason === "tooLarge";
}

/**
 * Throws `ResourceExhausted` if UTF-8 JSON, or a value of the state codec, holds more than `maxInputValues` values.
 *
 * @param numberWeight What each number of a vector counts as. Engines store such a number in 8 bytes, but a protobuf
 * `Value` is a whole object.
 */
export function checkValueCount(field: string, json: Uint8Array, numberWeight: number = 1 / 8): void {
  if (json.length >= minBytesToCount && countValues(json, numberWeight) > maxInputValues) {
    throw inputTooLarge(field, "values", maxInputValues);
  }
}

/** A vector, such as an embedding, is an array of up to this many numbers, booleans or nulls. */
const maxVectorLength = 65_536;

const [space, quote, comma, backslash] = [0x20, 0x22, 0x2c, 0x5c];
const [openArray, closeArray, openObject, closeObject] = [0x5b, 0x5d, 0x7b, 0x7d];

/** Counts the root, the first item of each non-empty container, and one more item per comma. */
function countValues(json: Uint8Array, numberWeight: number): number {
  let count = 1;
  let justOpened = false;
  /** The count at the start of the innermost array, as long as that may be a vector. */
  let vectorStart: number | undefined;
  for (let at = 0; at < json.length && count <= maxInputValues + maxVectorLength; at++) {
    const byte = json[at]!;
    if (byte <= space) continue;
    if (byte === comma || (justOpened && byte !== closeArray && byte !== closeObject)) count++;
    justOpened = byte === openArray || byte === openObject;
    if (byte === closeArray && vectorStart !== undefined && count - vectorStart <= maxVectorLength)
      count = vectorStart + (count - vectorStart) * numberWeight;
    if (byte === openArray) vectorStart = count;
    else if (byte === closeArray || byte === openObject || byte === quote) vectorStart = undefined;
    if (byte !== quote) continue;
    for (at++; at < json.length && json[at] !== quote; at++) if (json[at] === backslash) at++;
  }
  return count;
}
