/** Carries the classes and fields of a thrown value in a run's error, which is JSON in stores and on the wire. */
import { isPlainObject } from "../../request/field-validators.ts";
import { createCopyBudget } from "./error-data.ts";
import { restoreThrown, type StoredThrown, storeThrown } from "./store-error.ts";

/** The limit for all the causes of one error. Every read of the run's record includes them. */
export const maxEncodedChars = 131_072;

/** The only key of an object that stands for a value that JSON lacks. */
const tag = "agentmatic.value";
const decoders: Readonly<Record<string, (text: string) => unknown>> = {
  bigint: BigInt,
  number: Number,
  date: (text) => new Date(Number(text)),
};

/**
 * Leaves out the message and the cause of an error, which `ErrorCause` has. Returns undefined if it has the rest too, or if not even
 * the classes fit into `maxChars`. Never throws.
 */
export function encodeThrown(thrown: unknown, maxChars: number): string | undefined {
  try {
    // JSON's quotes and escapes need some of the room.
    const stored = storeThrown(thrown, { ...createCopyBudget(), chars: maxChars * 0.75 });
    if ("value" in stored) return stored.value === undefined ? undefined : encodeFirstThatFits([stored], maxChars);
    const { cause: _cause, ...error } = { ...stored.error, message: "" };
    if (error.class === "Error" && !error.subclasses && Object.keys(error.fields).length === 0) return undefined;
    return encodeFirstThatFits([{ error }, { error: { ...error, fields: {}, errors: [], isPartial: true } }], maxChars);
  } catch {
    return undefined;
  }
}

/** Reverses `encodeThrown`. Returns undefined if the text is malformed. */
export function decodeThrown(encoded: string, message: string): unknown {
  try {
    const stored = fromJson(JSON.parse(encoded)) as StoredThrown;
    return restoreThrown("error" in stored ? { error: { ...stored.error, message } } : stored);
  } catch {
    return undefined;
  }
}

function encodeFirstThatFits(forms: readonly StoredThrown[], maxChars: number): string | undefined {
  return forms.map((form) => JSON.stringify(form, toJson)).find(({ length }) => length <= maxChars);
}

function toJson(this: Record<string, unknown>, key: string, value: unknown): unknown {
  const original = this[key];
  if (original instanceof Date) return { [tag]: ["date", String(original.getTime())] };
  const isLost =
    value === undefined || typeof value === "bigint" || (typeof value === "number" && !Number.isFinite(value));
  return isLost ? { [tag]: [typeof value, String(value)] } : value;
}

/** A reviver of `JSON.parse` would delete the fields that are undefined. */
function fromJson(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(fromJson);
  if (!isPlainObject(value)) return value;
  if (Array.isArray(value[tag])) return decoders[value[tag][0]]?.(value[tag][1]);
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, fromJson(item)]));
}
