/** Carries the classes and fields of a thrown value in a run's error, which is JSON in stores and on the wire. */
import { maxMessageChars, valueTag } from "./decode-thrown.ts";
import { createCopyBudget } from "./error-data.ts";
import type { StoredThrown } from "./restore-error.ts";
import { storeThrown } from "./store-error.ts";

/** The limit for all the causes of one error. Every read of the run's record includes them. */
export const maxEncodedChars = 131_072;

/**
 * Encodes a thrown value without what its `ErrorCause` already has: the cause, and the message if that equals `safeMessage`. Returns
 * undefined for a plain `Error` that has nothing else, or if not even the class names fit into `maxChars`. Never throws.
 */
export function encodeThrown(thrown: unknown, safeMessage: string, maxChars: number): string | undefined {
  try {
    // JSON's quotes and escapes need some of the room.
    const stored = storeThrown(thrown, { ...createCopyBudget(), chars: maxChars * 0.75 });
    if ("value" in stored) return stored.value === undefined ? undefined : encodeFirstThatFits([stored], maxChars);
    const message = stored.error.message.slice(0, maxMessageChars);
    // The engine's own messages are complete, and the copy has only lost the names in them that look like keys.
    const isKnown = message === safeMessage || stored.error.class === "AgentmaticError";
    const { cause: _cause, ...error } = { ...stored.error, message: isKnown ? "" : message };
    const isPlain = error.class === "Error" && !error.subclasses && Object.keys(error.fields).length === 0;
    if (isPlain && isKnown) return undefined;
    return encodeFirstThatFits([{ error }, { error: { ...error, fields: {}, errors: [], isPartial: true } }], maxChars);
  } catch {
    return undefined;
  }
}

function encodeFirstThatFits(forms: readonly StoredThrown[], maxChars: number): string | undefined {
  return forms.map((form) => JSON.stringify(form, toJson)).find(({ length }) => length <= maxChars);
}

function toJson(this: Record<string, unknown>, key: string, value: unknown): unknown {
  const original = this[key];
  if (original instanceof Date) return { [valueTag]: ["date", String(original.getTime())] };
  const isLost =
    value === undefined || typeof value === "bigint" || (typeof value === "number" && !Number.isFinite(value));
  return isLost ? { [valueTag]: [typeof value, String(value)] } : value;
}
