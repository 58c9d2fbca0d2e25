/**
 * The state codec: values to bytes and back, faithfully or not at all.
 *
 * Shape of the bytes: one byte with the format number, then UTF-8 JSON. What JSON loses is written as a tag, an object
 * with the single key `$am` (`codec/tags.ts` lists them); plain data therefore looks like plain JSON.
 *
 * Kept beyond JSON: undefined, NaN, ±Infinity, -0, BigInt, Date (invalid ones too), Map, Set, Uint8Array, RegExp, URL,
 * objects without prototype, and Error as its name, message, cause and own enumerable fields (its class becomes the
 * built-in one of that name, else `Error`; its stack stays behind, as it speaks of files on another machine).
 * Everything else is refused by its path; object identity is not kept, a value that stands in two places comes back twice.
 */
import { AgentmaticError, invalid } from "../errors.ts";
import { plain } from "./codec/plain.ts";
import { revive } from "./codec/revive.ts";
import { tagKey } from "./codec/tags.ts";
import { Slab } from "./slab.ts";

/** The stored format that this version writes, and the only one that it reads. */
export const formatNumber = 1;

/** Bytes that one encoded value may take where the caller sets no other bound. */
export const valueBytesMax: number = 16 * 1024 * 1024;

export interface EncodeOptions {
  /** Bytes that the encoded value may take at most. */
  readonly maxBytes?: number;
}

const slab = new Slab();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const tagMark = JSON.stringify(tagKey);

/**
 * Encodes `value`. Throws `StateNotSerializable` for what cannot be stored faithfully, naming the place under `path`
 * as in `messages[3].createdAt`. Reads no accessor and calls no method of the value.
 */
export function encodeValue(value: unknown, path = "", options?: EncodeOptions): Uint8Array {
  const maxBytes = options?.maxBytes ?? valueBytesMax;
  if (!Number.isSafeInteger(maxBytes) || maxBytes < 1) throw invalid("maxBytes", "must be a whole number of bytes");
  return encodeJson(textOf(value, path, maxBytes), path, maxBytes);
}

function textOf(value: unknown, path: string, maxBytes: number): string {
  // Most numbers are small and whole: each is a value of its own at every superstep.
  if (typeof value === "number" && (value | 0) === value && value !== 0) return `${value}`;
  return JSON.stringify(plain(value, path, maxBytes));
}

/** JSON of objects that parts of one commit have in common: each is written once. */
export type Texts = Map<unknown, string>;

/**
 * The JSON of a value, to be put together with others. What `texts` knows, of the value or of a short list's items, is
 * taken from there, and what it does not know is added. Throws as `encodeValue`.
 */
export function jsonOf(value: unknown, path: string, texts?: Texts): string {
  if (!texts || typeof value !== "object" || value === null) return JSON.stringify(plain(value, path, valueBytesMax));
  const known = texts.get(value);
  if (known !== undefined) return known;
  const json = isShortList(value)
    ? listOf(value.map((item, index) => itemJson(item, path, index, texts)))
    : JSON.stringify(plain(value, path, valueBytesMax));
  texts.set(value, json);
  return json;
}

/** The JSON of the item at `index` of the list at `path`. Throws as `encodeValue`. */
export function itemJson(item: unknown, path: string, index: number, texts: Texts): string {
  const known = texts.get(item);
  if (known !== undefined) return known;
  const json = JSON.stringify(plain(item, `${path}[${index}]`, valueBytesMax));
  if (typeof item === "object" && item !== null) texts.set(item, json);
  return json;
}

/** The JSON of a list from that of its items. */
export function listOf(items: readonly string[]): string {
  return `[${items.join(",")}]`;
}

const shortMax = 32;

/** A plain list without holes, few enough that each item is worth remembering. */
export function isShortList(value: unknown): value is unknown[] {
  if (!Array.isArray(value) || value.length > shortMax || Object.getPrototypeOf(value) !== Array.prototype)
    return false;
  if (Reflect.ownKeys(value).length !== value.length + 1) return false;
  // A property of its own makes up for a hole in that count.
  for (let index = 0; index < value.length; index++) if (!Object.hasOwn(value, index)) return false;
  return true;
}

/** As `encodeValue`, from a JSON text: of plain data, and what `jsonOf` gave. */
export function encodeJson(json: string, path: string, maxBytes: number = valueBytesMax): Uint8Array {
  return bounded(slab.encode(formatNumber, json), path, maxBytes);
}

/** Throws `StateNotSerializable` for more bytes than the bound. */
export function bounded(bytes: Uint8Array, path: string, maxBytes: number = valueBytesMax): Uint8Array {
  if (bytes.length > maxBytes) {
    const problem = `takes ${bytes.length} bytes, more than the bound of ${maxBytes}`;
    throw new AgentmaticError("StateNotSerializable", `${path || "value"}: ${problem}`, { details: { path } });
  }
  return bytes;
}

/** Bytes up to which a loop is quicker than to call for the decoder. */
const shortBytes = 64;

/** What follows the format's byte, where it is short and ASCII. */
function shortText(bytes: Uint8Array): string | undefined {
  if (bytes.length > shortBytes) return undefined;
  const codes = new Array<number>(bytes.length - 1);
  for (let index = 1; index < bytes.length; index++) {
    const code = bytes[index]!;
    if (code > 127) return undefined;
    codes[index - 1] = code;
  }
  return String.fromCharCode(...codes);
}

/**
 * Decodes what `encodeValue` made. Throws `FailedPrecondition` for another format and `DataLoss` for damaged bytes.
 * Evaluates nothing; a key `__proto__` stays an ordinary key.
 */
export function decodeValue(bytes: Uint8Array): unknown {
  const format = bytes[0];
  if (format === undefined) throw new AgentmaticError("DataLoss", "a stored value is empty");
  if (format !== formatNumber) {
    throw new AgentmaticError(
      "FailedPrecondition",
      `a stored value has format ${format}, this version reads format ${formatNumber}`,
      { details: { format, reads: formatNumber } },
    );
  }
  let text: string;
  let parsed: unknown;
  try {
    text = shortText(bytes) ?? decoder.decode(bytes).slice(1);
    parsed = JSON.parse(text);
  } catch (cause) {
    throw new AgentmaticError("DataLoss", "a stored value is damaged: not UTF-8 JSON", { cause });
  }
  // A tag cannot be spelt otherwise, and a string that holds these characters has its quotes escaped: no walk for plain data.
  return text.includes(tagMark) ? revive(parsed) : parsed;
}
