/**
 * A chain's latest progress is a pending write on its root checkpoint. It therefore costs no request of its own, and is
 * encrypted, pruned and erased with the state.
 */
import type { ProgressReport } from "../../../run/events/progress-event.ts";
import { decodeValue, encodeValue } from "../codec/state-codec.ts";
import type { TaskWrites } from "../commit-types.ts";

/** Where a function made a report: after how many durable calls, and as which report since the last of them. */
export type ProgressMark = readonly [calls: number, reports: number];

export interface StoredProgress extends ProgressReport {
  /** The first run of the chain. */
  readonly chainId: string;
  /** The last report of each unfinished function that a replay would repeat, by task ID. */
  readonly marks: readonly (readonly [taskId: string, mark: ProgressMark])[];
}

const taskId = "__progress__";

export function buildProgressWrite(checkpointId: string, progress: StoredProgress): TaskWrites {
  // Writes of kind `error` are looked up by task ID, so no other reader sees this one.
  return { ns: "", checkpointId, taskId, path: taskId, kind: "error", data: encodeValue(progress, "progress") };
}

export function readProgress(writes: readonly TaskWrites[], chainId: string): StoredProgress | undefined {
  const write = writes.find((candidate) => candidate.taskId === taskId);
  const progress = write && (decodeValue(write.data) as StoredProgress);
  return progress?.chainId === chainId ? progress : undefined;
}
