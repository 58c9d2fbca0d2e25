/**
 * A run's latest progress is a pending write on its root checkpoint. It therefore costs no request of its own, and is
 * encrypted, pruned and erased with the state. Each checkpoint repeats it, except for a large value, which has a write of its own.
 */
import type { ProgressReport } from "../../../run/events/progress-event.ts";
import { encodeWithValue } from "../codec/encode-with-value.ts";
import { decodeValue, encodeValue } from "../codec/state-codec.ts";
import type { StoredCheckpoint, TaskWrites } from "../saver.ts";

/** Where a function made a report: after how many durable calls, and as which report since the last of them. */
export type ProgressMark = readonly [calls: number, reports: number];

export interface StoredProgress extends ProgressReport {
  /** The run's ID, under the name that release 0.8 and earlier ones stored. */
  readonly chainId: string;
  /** The last report of each unfinished function that a replay would repeat, by task ID. */
  readonly marks: readonly (readonly [taskId: string, mark: ProgressMark])[];
  /** From release 0.8 on, the checkpoint that has the value if that is large. */
  readonly valueAt?: string;
}

type ReportFields = Omit<StoredProgress, "value" | "valueAt">;

const taskId = "__progress__";
const valueTaskId = "__progress_value__";

/** Builds the write of a report that contains its value. */
export function buildProgressWrite(checkpointId: string, report: ReportFields, encodedValue: Uint8Array): TaskWrites {
  return buildWrite(checkpointId, taskId, encodeWithValue({}, encodedValue, report, "progress"));
}

/** Builds the write of a report whose large value is on the checkpoint `valueAt`. */
export function buildProgressReferenceWrite(checkpointId: string, report: ReportFields, valueAt: string): TaskWrites {
  return buildWrite(checkpointId, taskId, encodeValue({ value: undefined, ...report, valueAt }, "progress"));
}

export function buildProgressValueWrite(checkpointId: string, runId: string, encodedValue: Uint8Array): TaskWrites {
  return buildWrite(checkpointId, valueTaskId, encodeWithValue({ chainId: runId }, encodedValue, {}, "progress"));
}

/** Returns undefined if the run has no report, or if its value has been pruned. `load` reads another root checkpoint. */
export async function loadProgress(
  { checkpoint, writes }: StoredCheckpoint,
  runId: string,
  load: (checkpointId: string) => Promise<StoredCheckpoint | undefined>,
): Promise<StoredProgress | undefined> {
  const progress = readProgress(writes, runId);
  if (progress?.valueAt === undefined) return progress;
  const others = progress.valueAt === checkpoint.checkpointId ? writes : (await load(progress.valueAt))?.writes;
  const found = readProgress(others ?? [], runId, valueTaskId);
  return found && { ...progress, value: found.value };
}

export function readProgress(
  writes: readonly TaskWrites[],
  runId: string,
  key: string = taskId,
): StoredProgress | undefined {
  const write = writes.find((candidate) => candidate.taskId === key);
  const progress = write && (decodeValue(write.data) as StoredProgress);
  return progress?.chainId === runId ? progress : undefined;
}

function buildWrite(checkpointId: string, key: string, data: Uint8Array): TaskWrites {
  // Writes of kind `error` are looked up by task ID, so no other reader sees this one.
  return { ns: "", checkpointId, taskId: key, path: key, kind: "error", data };
}
