/** A label marks everything that the attempts of one invocation write to the companion thread. A run has one invocation per wake-up. */
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import type { RunRecord, RunSpec } from "../run-record.ts";
import { hostedLabelPrefix } from "./langgraph-thread-ids.ts";

/** Labels a run's first invocation. It includes the creation time, because a run ID can be used again once its run is deleted. */
export function runLabel({ runId, createdAtMs }: RunSpec): string {
  return toLabel(`${createdAtMs}/${runId}`);
}

/** Labels the run's latest invocation. It includes the time, because a failover can lose a wake-up, whose attempt number is then reused. */
export function invocationLabel({ spec, state: { woken } }: Pick<RunRecord, "spec" | "state">): string {
  return woken ? toLabel(`${woken.atMs}/${spec.runId}/${woken.attempt}`) : runLabel(spec);
}

/** Labels the copy that `forkForResume` makes, which does not contain the run's input yet. */
export function forkLabel(label: string): string {
  return toLabel(`${label}/fork`);
}

export function toLabel(key: string): string {
  return hostedLabelPrefix + bytesToHex(sha256(utf8ToBytes(key)).subarray(0, 16));
}
