/** Derives the ID of a child, fork or request from another ID, so that repeating the request finds the same run. */
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import { maxIdBytes } from "../ids.ts";

/** Matches the zone and tenant prefixes, which a shortened ID must keep. */
const prefixPattern = /^[ -~]{0,100}/;

/** Appends an ASCII suffix. A base longer than `maxBaseBytes` is shortened with a hash, to stay within the ID limit. */
export function deriveRunId(base: string, suffix: string, maxBaseBytes: number = maxIdBytes - suffix.length): string {
  // UTF-8 needs at most three bytes for a UTF-16 code unit.
  if (base.length * 3 <= maxBaseBytes) return base + suffix;
  const bytes = utf8ToBytes(base);
  const short = bytes.length > maxBaseBytes ? prefixPattern.exec(base)![0] + bytesToHex(sha256(bytes)) : base;
  return short + suffix;
}

/** Returns the ID of the run that asks staff again after this run of a chat was cut off. */
export function reminderRunId(runId: string): string {
  return deriveRunId(runId, "~reminder");
}
