/** A label marks everything that the attempts of one invocation write to the companion thread. A run has one invocation per wake-up. */
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import { noteOf, type RunRecord, type RunSpec } from "../run-record.ts";
import { hostedLabelPrefix } from "./langgraph-thread-ids.ts";

/** Labels a run's first invocation. It includes the creation time, because a run ID can be used again once its run is deleted. */
export function runLabel({ runId, createdAtMs }: Pick<RunSpec, "runId" | "createdAtMs">): string {
  return toLabel(`${createdAtMs}/${runId}`);
}

/** Labels the run's latest invocation. It includes the time, because a failover can lose a wake-up, whose attempt number is then reused. */
export function invocationLabel(run: Pick<RunRecord, "spec" | "state">): string {
  const { spec, state } = run;
  const record = findInvokingRecord(run);
  return record ? runLabel(record) : toLabel(`${state.woken!.atMs}/${spec.runId}/${state.woken!.attempt}`);
}

/** Returns the record with which the latest invocation began: the run's own, or one of a release before 0.9. A wake-up has none. */
export function findInvokingRecord({
  spec,
  state,
}: Pick<RunRecord, "spec" | "state">): Pick<RunSpec, "runId" | "createdAtMs"> | undefined {
  if (!state.woken) return spec;
  const former = noteOf(state).formerRecords?.at(-1);
  return former?.atMs === state.woken.atMs ? { runId: former.runId, createdAtMs: former.atMs } : undefined;
}

/** Labels the copy that `forkForResume` makes, which does not contain the run's input yet. */
export function forkLabel(label: string): string {
  return toLabel(`${label}/fork`);
}

export function toLabel(key: string): string {
  return hostedLabelPrefix + bytesToHex(sha256(utf8ToBytes(key)).subarray(0, 16));
}
