/** Describes what a model call asks, so that a replay can tell its calls apart. */
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { hashJson } from "../../../../run/request/metadata.ts";
import type { Fields } from "../../durable/fields.ts";
import { toStored } from "../../durable/stored-values.ts";

/** Hashes of the request, and of the request without its digits, which is usually enough to ignore the time. */
export interface CallSignature {
  readonly exact: string;
  readonly loose: string;
}

const hashDigits = 16;
const endChars = 1_000;

/** Covers the instructions and the last message. A long text is known by its ends, since an attachment may have megabytes. */
export function signatureOf({ instructions, system, prompt, messages }: Fields): CallSignature {
  const all = messages ?? prompt;
  const shorten = (text: string) =>
    text.length > 2 * endChars ? text.slice(0, endChars) + text.slice(-endChars) : text;
  const text = serialize([instructions ?? system, Array.isArray(all) ? all.at(-1) : all], shorten);
  return { exact: hashJson(text, hashDigits), loose: hashJson(text.replace(/\d+/g, ""), hashDigits) };
}

/** Covers the model, the instructions, every message and an agent's call options. */
export function hashRequest({ model, instructions, system, prompt, messages, options }: Fields): string {
  const modelId = (model as Fields | undefined)?.modelId ?? model;
  return hashJson(
    serialize([modelId, instructions ?? system, prompt, messages, options], (text) => text),
    hashDigits,
  );
}

function serialize(request: unknown, convertText: (text: string) => string): string {
  return JSON.stringify(toStored(request), (_key, item: unknown) => {
    if (item instanceof Uint8Array) return bytesToHex(sha256(item));
    return typeof item === "string" || typeof item === "bigint" ? convertText(String(item)) : item;
  });
}
