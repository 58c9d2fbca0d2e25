/** The data that a superstep stores: a checkpoint and its tasks' pending writes. */

/** Values of channels by name, encoded by the state codec. */
export type EncodedValues = Readonly<Record<string, Uint8Array>>;

/** A checkpoint as passed to `Saver.commit`. */
export interface NewCheckpoint {
  /** "" for the root graph; a subgraph's contains its parent's task id (P10). */
  readonly ns: string;
  /** Derived from the namespace, run and step, but never from the epoch, so a retry produces the same ID. */
  readonly checkpointId: string;
  readonly parentId: string | null;
  readonly runId: string;
  readonly step: number;
  /**
   * Maps each channel to the `seq` of the commit that holds its latest full value. For channels in `values`, that is
   * this commit.
   */
  readonly versions: Readonly<Record<string, number>>;
  /** Only the channels whose full value this commit writes. */
  readonly values: EncodedValues;
  /**
   * For channels stored as deltas, the commits whose deltas apply to the full value, oldest first. The list ends with
   * this commit if the channel is in `changes`. It has at most 1,024 entries and omits deltas that a merged delta
   * replaced.
   */
  readonly deltas?: Readonly<Record<string, readonly number[]>>;
  /** The deltas that this commit writes, by channel. They are opaque to the saver. */
  readonly changes?: EncodedValues;
  /** Engine data (scheduled tasks, barriers and metadata), opaque to the saver. */
  readonly body: Uint8Array;
  /** The writer's time in epoch milliseconds, used only for pruning and expiry. Defaults to 0. */
  readonly atMs?: number;
}

/**
 * `done` holds the task's writes, and is empty if they were revoked. `interrupt` holds its interrupts, `resume` its
 * resume values, and `error` its error or failure count.
 */
export type TaskWriteKind = "done" | "interrupt" | "resume" | "error";

/** A task's pending write. A later write with the same checkpoint, task and kind replaces it. */
export interface TaskWrites {
  readonly ns: string;
  /** The checkpoint from which the task was scheduled. */
  readonly checkpointId: string;
  readonly taskId: string;
  /** Sorts the writes of a superstep, by code point. */
  readonly path: string;
  readonly kind: TaskWriteKind;
  readonly data: Uint8Array;
}

/** Whether the write records a completed task. A revoked write is empty, and its task runs again. */
export function isDone({ kind, data }: Pick<TaskWrites, "kind" | "data">): boolean {
  return kind === "done" && data.length > 0;
}

/** Returns the commit number after which the subgraphs of a root checkpoint's step are stored. A copy stores them before its first one. */
export function seqBeforeSubgraphs({
  parentId,
  seq,
}: {
  readonly parentId: string | null;
  readonly seq: number;
}): number {
  return parentId === null ? 0 : seq;
}
