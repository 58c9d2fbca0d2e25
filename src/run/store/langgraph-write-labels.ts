/** A label marks everything that one run's attempts write to the companion thread. */
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import type { RunSpec } from "../run-record.ts";
import { hostedLabelPrefix } from "./langgraph-thread-ids.ts";

/** Includes the creation time, because a run ID can be used again once its run is deleted. */
export function runLabel({ runId, createdAtMs }: RunSpec): string {
  return toLabel(`${createdAtMs}/${runId}`);
}

/** Labels the copy that `forkForResume` makes, which does not contain the run's input yet. */
export function forkLabel(label: string): string {
  return toLabel(`${label}/fork`);
}

export function toLabel(key: string): string {
  return hostedLabelPrefix + bytesToHex(sha256(utf8ToBytes(key)).subarray(0, 16));
}
