import { concatBytes } from "@noble/hashes/utils.js";
import { encodePooled } from "./encode-pooled.ts";
import { encodeJson, stringifyTagged } from "./state-codec.ts";

/**
 * Returns the bytes of `encodeValue({ ...before, value, ...after }, path)` for a value that is already encoded, and may be large.
 * The other fields must be named by words other than `value`, so that they keep their order.
 */
export function encodeWithValue(before: object, encoded: Uint8Array, after: object, path: string): Uint8Array {
  const head = stringifyTagged({ ...before, value: 0 }, path).slice(0, -"0}".length);
  const tail = stringifyTagged({ value: 0, ...after }, path).slice('{"value":0'.length);
  // The head has the format byte.
  return concatBytes(encodeJson(head, path), encoded.subarray(1), encodePooled(tail));
}
