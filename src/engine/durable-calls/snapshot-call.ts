import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { StoredCall } from "./call-signature.ts";

/**
 * Keeps a result in memory for a retry, which must not see what the failed attempt has done to it. A result that is unchanged or is
 * not serializable, such as a client, stays the same object.
 */
export function snapshotCall(call: StoredCall): () => StoredCall {
  const before = tryEncode(call.result);
  if (!before) return () => call;
  // Most readers need only the signature.
  const snapshot = {
    ...call,
    get result(): unknown {
      const now = tryEncode(call.result);
      const isUnchanged = now?.length === before.length && now.every((byte, index) => byte === before[index]);
      return isUnchanged ? call.result : decodeValue(before);
    },
  };
  return () => snapshot;
}

function tryEncode(value: unknown): Uint8Array | undefined {
  try {
    return typeof value === "object" ? encodeValue(value) : undefined;
  } catch {
    return undefined;
  }
}
