/**
 * Avoids parsing a long conversation again on every turn. Each caller gets its own objects, which nodes may modify, but
 * the strings are shared. A decoded value lives only as long as its bytes.
 */
import { isPlainObject } from "../../../run/request/field-validators.ts";
import { decodeValue } from "./state-codec.ts";

/** Smaller values are parsed about as fast as they are copied. */
export const minMemoizedBytes: number = 16 * 1024;
/** Only values that are mostly text are kept. Others would take many times their encoded size in memory. */
const minBytesPerValue = 32;

const memos: WeakMap<Uint8Array, { decoded?: unknown }> = new WeakMap();
const unsuitable: WeakSet<Uint8Array> = new WeakSet();

/** Returns an exact-size copy whose decoded value will be kept, or `bytes` itself if it is such a copy. */
export function memoizeDecoding(bytes: Uint8Array): Uint8Array {
  if (memos.has(bytes)) return bytes;
  const copy = new Uint8Array(bytes);
  memos.set(copy, {});
  return copy;
}

/** Like `decodeValue`, but parses the results of `memoizeDecoding` only once. */
export function decodeMemoized(bytes: Uint8Array): unknown {
  const memo = memos.get(bytes);
  if (!memo || unsuitable.has(bytes)) return decodeValue(bytes);
  if (memo.decoded !== undefined) return copyPlain(memo.decoded);
  const decoded = decodeValue(bytes);
  if (countPlainValues(decoded) * minBytesPerValue <= bytes.length) memo.decoded = copyPlain(decoded);
  else unsuitable.add(bytes);
  return decoded;
}

/** Returns infinity if the value contains anything that `copyPlain` cannot copy, such as a date. */
function countPlainValues(value: unknown): number {
  if (typeof value !== "object" || value === null) return 1;
  if (!Array.isArray(value) && Object.getPrototypeOf(value) !== Object.prototype) return Number.POSITIVE_INFINITY;
  return Object.values(value).reduce<number>((count, item) => count + countPlainValues(item), 1);
}

function copyPlain(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(copyPlain);
  if (!isPlainObject(value)) return value;
  // Spreading first makes every key an own property, so that assigning to `__proto__` is safe.
  const copy = { ...value };
  for (const key of Object.keys(copy)) if (typeof copy[key] === "object") copy[key] = copyPlain(copy[key]);
  return copy;
}
