/**
 * A run's log is a ring of pending writes on one checkpoint, the run's first. Lines therefore need no request of their own, and are
 * encrypted, pruned, erased and exported with the state. Releases before 0.7 stored none.
 */
import { type LogLine, maxLogLines } from "../../../run/api/run-log-api.ts";
import { hash } from "../../../util/string-hash.ts";
import { decodeValue, encodeValue } from "../codec/state-codec.ts";
import type { TaskWrites } from "../commit-types.ts";

export interface StoredLogLine extends Omit<LogLine, "fields"> {
  readonly fieldsJson?: string;
  /** Equal for a line and its repetition by the attempt that takes over after a crash. Absent if a repetition is new work. */
  readonly replayKey?: string;
}

const prefix = "__log_";

export function buildLogWrite(runId: string, checkpointId: string, line: StoredLogLine): TaskWrites {
  const taskId = `${prefixOf(runId)}${line.number % maxLogLines}__`;
  // Writes of kind `error` are looked up by task ID, so no other reader sees this one.
  return { ns: "", checkpointId, taskId, path: taskId, kind: "error", data: encodeValue(line, "log") };
}

/** Returns the run's lines, oldest first. */
export function readLogLines(runId: string, writes: readonly TaskWrites[]): StoredLogLine[] {
  const own = prefixOf(runId);
  const lines = writes
    .filter(({ taskId }) => taskId.startsWith(own))
    .map(({ data }) => decodeValue(data) as StoredLogLine)
    .sort((a, b) => a.number - b.number);
  // A line that was never stored leaves an older one in its place.
  return lines.filter(({ number }) => number > lines.at(-1)!.number - maxLogLines);
}

export function isLogWrite({ taskId }: TaskWrites): boolean {
  return taskId.startsWith(prefix);
}

/** A task's ID is long, and can contain the name of its tenant. */
export function logKeyOf(taskId: string): string {
  return hash(taskId);
}

function prefixOf(runId: string): string {
  return `${prefix}${hash(runId)}_`;
}
