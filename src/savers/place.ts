/** Where in a store a byte string stands: what encryption binds it to, and what errors call it. */
import type { NewCheckpoint, TaskWrites } from "../checkpoint/saver.ts";
import type { StoredDocument } from "../run/documents.ts";
import type { RunOutcome, RunSpec, RunStatus } from "../run/record.ts";

/** All that is known of a place when it is written and when it is read again. */
export interface Place {
  /** Injective: two places never have the same names. These are part of the stored format. */
  readonly names: readonly (string | number | null)[];
  /** For messages; nothing of the content. */
  readonly title: string;
}

/** A channel's full value. `seq`: the commit that wrote it. */
export function valuePlace(threadId: string, seq: number, channel: string): Place {
  return { names: ["value", threadId, seq, channel], title: `thread ${threadId}: channel ${channel} of commit ${seq}` };
}

/** A piece of a channel's value. `seq`: the commit that wrote it. */
export function piecePlace(threadId: string, seq: number, channel: string): Place {
  const title = `thread ${threadId}: a piece of channel ${channel} of commit ${seq}`;
  return { names: ["piece", threadId, seq, channel], title };
}

type Frame = Pick<NewCheckpoint, "ns" | "checkpointId" | "parentId" | "runId" | "step" | "versions" | "deltas">;

/** A checkpoint's body, which stands for all that its row says beside it: which values it is made of, above all. */
export function bodyPlace(threadId: string, seq: number, checkpoint: Frame): Place {
  const { ns, checkpointId, parentId, runId, step, versions, deltas = {} } = checkpoint;
  const made = JSON.stringify([sorted(versions), sorted(deltas).filter(([, seqs]) => seqs.length > 0)]);
  return {
    names: ["body", threadId, seq, ns, checkpointId, parentId, runId, step, made],
    title: `thread ${threadId}: checkpoint ${checkpointId} of commit ${seq}`,
  };
}

export function writePlace(threadId: string, { ns, checkpointId, taskId, path, kind }: TaskWrites): Place {
  return {
    names: ["write", threadId, ns, checkpointId, taskId, path, kind],
    title: `thread ${threadId}: what task ${taskId} left at checkpoint ${checkpointId} (${kind})`,
  };
}

export function documentPlace({ key, version }: Pick<StoredDocument, "key" | "version">): Place {
  return { names: ["document", key, version], title: `document ${key}` };
}

export function inputPlace(spec: RunSpec): Place {
  return { names: ["input", ...specNames(spec)], title: `run ${spec.runId}: its input` };
}

export function settingsPlace(spec: RunSpec): Place {
  return { names: ["settings", ...specNames(spec)], title: `run ${spec.runId}: its settings` };
}

/** What a run is, and the rule that it is under: a record in which these were changed does not open. */
function specNames({ runId, threadId, kind, graph, fromCheckpointId, residency }: RunSpec): Place["names"] {
  const rule = residency ? JSON.stringify(residency.regions) : null;
  return [runId, threadId, kind, graph.name, graph.version, fromCheckpointId ?? null, rule];
}

/** How a run ended that has no error. Nothing is hidden there: it is the place that is vouched for. */
export function endPlace(runId: string, status: RunStatus, checkpointId: string | null): Place {
  return { names: ["end", runId, status, checkpointId], title: `run ${runId}: its end` };
}

/** The text of the error that a run ended with. */
export function errorPlace(runId: string, status: RunStatus, { checkpointId, error }: RunOutcome): Place {
  return { names: ["error", runId, status, checkpointId, error?.code ?? null], title: `run ${runId}: its error` };
}

function sorted<T>(byName: Readonly<Record<string, T>>): [string, T][] {
  return Object.entries(byName).sort(([a], [b]) => (a < b ? -1 : 1));
}
