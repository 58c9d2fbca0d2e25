/** Identifies where a value is stored. Encryption binds the value to its location, and errors name the location. */

import type { RunOutcome, RunSpec, RunStatus } from "../../../run/run-record.ts";
import type { StoredDocument } from "../../../run/store/document-store-interface.ts";
import type { NewCheckpoint, TaskWrites } from "../../checkpoint/saver.ts";

/** A location uses only facts that are available both when the value is written and when it is read. */
export interface ValueLocation {
  /** Uniquely identifies the location. The list is authenticated by encryption, so it is part of the stored format. */
  readonly names: readonly (string | number | null)[];
  /** Describes the location in error messages. It never includes stored content. */
  readonly title: string;
}

/** Locates the full channel value written by commit `seq`. */
export function channelValueLocation(threadId: string, seq: number, channel: string): ValueLocation {
  return {
    names: ["value", threadId, seq, channel],
    title: `channel ${channel} of commit ${seq} in thread ${threadId}`,
  };
}

/** Locates the channel delta written by commit `seq`. */
export function deltaLocation(threadId: string, seq: number, channel: string): ValueLocation {
  const title = `the delta for channel ${channel} of commit ${seq} in thread ${threadId}`;
  return { names: ["piece", threadId, seq, channel], title };
}

type CheckpointFields = Pick<
  NewCheckpoint,
  "ns" | "checkpointId" | "parentId" | "runId" | "step" | "versions" | "deltas"
>;

/**
 * Locates a checkpoint's body. This also authenticates the checkpoint's plain-text fields, including its value
 * references.
 */
export function bodyLocation(threadId: string, seq: number, checkpoint: CheckpointFields): ValueLocation {
  const { ns, checkpointId, parentId, runId, step, versions, deltas = {} } = checkpoint;
  const references = JSON.stringify([
    sortedEntries(versions),
    sortedEntries(deltas).filter(([, seqs]) => seqs.length > 0),
  ]);
  return {
    names: ["body", threadId, seq, ns, checkpointId, parentId, runId, step, references],
    title: `checkpoint ${checkpointId} of commit ${seq} in thread ${threadId}`,
  };
}

export function taskWriteLocation(
  threadId: string,
  { ns, checkpointId, taskId, path, kind }: TaskWrites,
): ValueLocation {
  return {
    names: ["write", threadId, ns, checkpointId, taskId, path, kind],
    title: `the "${kind}" write of task ${taskId} at checkpoint ${checkpointId} in thread ${threadId}`,
  };
}

export function documentLocation({ key, version }: Pick<StoredDocument, "key" | "version">): ValueLocation {
  return { names: ["document", key, version], title: `document ${key}` };
}

export function messageLocation(threadId: string, key: string): ValueLocation {
  return { names: ["message", threadId, key], title: `message ${key} of thread ${threadId}` };
}

export function replyLocation(threadId: string, key: string): ValueLocation {
  return { names: ["reply", threadId, key], title: `the reply to message ${key} of thread ${threadId}` };
}

export function inputLocation(spec: RunSpec): ValueLocation {
  return { names: ["input", ...specNames(spec)], title: `the input of run ${spec.runId}` };
}

export function settingsLocation(spec: RunSpec): ValueLocation {
  return { names: ["settings", ...specNames(spec)], title: `the settings of run ${spec.runId}` };
}

/** Lists a run's identity and residency rule, so that changing either one makes decryption fail. */
function specNames({ runId, threadId, kind, graph, fromCheckpointId, residency }: RunSpec): ValueLocation["names"] {
  const rule = residency ? JSON.stringify(residency.regions) : null;
  return [runId, threadId, kind, graph.name, graph.version, fromCheckpointId ?? null, rule];
}

/** Locates the outcome of a run without an error. The encrypted value is empty, and only authenticates these fields. */
export function outcomeLocation(runId: string, status: RunStatus, checkpointId: string | null): ValueLocation {
  return { names: ["end", runId, status, checkpointId], title: `the outcome of run ${runId}` };
}

/** Locates the error with which a run ended. */
export function errorLocation(runId: string, status: RunStatus, { checkpointId, error }: RunOutcome): ValueLocation {
  return { names: ["error", runId, status, checkpointId, error?.code ?? null], title: `the error of run ${runId}` };
}

export function answerNamesLocation(runId: string): ValueLocation {
  return { names: ["answerer", runId], title: `the names in the answers to run ${runId}` };
}

function sortedEntries<T>(byName: Readonly<Record<string, T>>): [string, T][] {
  return Object.entries(byName).sort(([a], [b]) => (a < b ? -1 : 1));
}
