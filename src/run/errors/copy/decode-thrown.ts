import { isPlainObject } from "../../request/field-validators.ts";
import { restoreThrown, type StoredThrown } from "./restore-error.ts";

/** The most that a cause keeps of its message. */
export const maxMessageChars = 2_000;
/** The key of the wrapper object that encodes a value that JSON cannot represent, such as a bigint. */
export const valueTag = "agentmatic.value";
const decoders: Readonly<Record<string, (text: string) => unknown>> = {
  bigint: BigInt,
  number: Number,
  date: (text) => new Date(Number(text)),
};

/** Reverses `encodeThrown`. `message` is used if the text has none. Returns undefined if the text is malformed. */
export function decodeThrown(encoded: string, message: string): unknown {
  try {
    const stored = fromJson(JSON.parse(encoded)) as StoredThrown;
    return restoreThrown(
      "error" in stored ? { error: { ...stored.error, message: stored.error.message || message } } : stored,
    );
  } catch {
    return undefined;
  }
}

/** Walks the parsed value, because a `JSON.parse` reviver would delete the fields that decode to undefined. */
function fromJson(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(fromJson);
  if (!isPlainObject(value)) return value;
  if (Array.isArray(value[valueTag])) return decoders[value[valueTag][0]]?.(value[valueTag][1]);
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, fromJson(item)]));
}
