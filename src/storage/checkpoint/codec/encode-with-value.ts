import { encodePooled } from "./encode-pooled.ts";
import { encodeJson, stringifyTagged } from "./state-codec.ts";

/**
 * Returns the bytes of `encodeValue({ ...before, value, ...after }, path)` for a value that is already encoded, and may be large.
 * The other fields must be named by words other than `value`, so that they keep their order.
 */
export function encodeWithValue(before: object, encoded: Uint8Array, after: object, path: string): Uint8Array {
  const head = encodeJson(stringifyTagged({ ...before, value: 0 }, path).slice(0, -"0}".length), path);
  const tail = encodePooled(stringifyTagged({ value: 0, ...after }, path).slice('{"value":0'.length));
  // The head already has the format byte.
  const json = encoded.subarray(1);
  const bytes = new Uint8Array(head.length + json.length + tail.length);
  bytes.set(head);
  bytes.set(json, head.length);
  bytes.set(tail, head.length + json.length);
  return bytes;
}
