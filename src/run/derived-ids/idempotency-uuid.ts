import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";

/**
 * Hashes an idempotency key into the format of a version 4 UUID, which some payment APIs insist on. A call may be
 * repeated by a later release, so the algorithm must not change.
 */
export function toIdempotencyUuid(key: string): string {
  const bytes = sha256(utf8ToBytes(key)).slice(0, 16);
  bytes[6] = (bytes[6]! & 0x0f) | 0x40;
  bytes[8] = (bytes[8]! & 0x3f) | 0x80;
  return bytesToHex(bytes).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}
