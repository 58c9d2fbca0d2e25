/** The maintenance part of the `Saver` interface: export, pruning and expiry. */
import type { ThreadHead } from "../../run/store/thread-claim-types.ts";
import type { NewCheckpoint, TaskWrites } from "./commit-types.ts";

/** A raw commit, containing only the values that it wrote itself. */
export interface StoredCommit {
  readonly seq: number;
  readonly epoch: number;
  readonly checkpoint: NewCheckpoint;
  /** True if the checkpoint was pruned and only values referenced by later checkpoints remain. */
  readonly hollow: boolean;
  /** The checkpoint's pending writes, ordered by (path, taskId, kind). */
  readonly writes: readonly TaskWrites[];
}

export interface CommitsQuery {
  readonly threadId: string;
  /** Returns only commits after this sequence number. Use 0 for all. */
  readonly afterSeq: number;
  /** The page size, from 1 to 1,000. */
  readonly limit: number;
}

export interface PruneRequest {
  readonly threadId: string;
  /** How many of the newest checkpoints to keep in each namespace. Defaults to 1, the minimum. */
  readonly keepLast?: number;
  /** Prunes only checkpoints committed before this time, in epoch milliseconds. By default, age is ignored. */
  readonly beforeMs?: number;
  /** @internal Prunes only checkpoints committed after this sequence number. */
  readonly afterSeq?: number;
  /** Fails with `Conflict` if a checkpoint has been committed since this head. */
  readonly ifHead?: ThreadHead;
}

export interface ExpireRequest {
  /** Deletes threads last used before this time, in epoch milliseconds. */
  readonly beforeMs: number;
  /** The maximum number of threads to delete, from 1 to 1,000. */
  readonly limit: number;
}

export interface ThreadsQuery {
  /** The pagination cursor: returns only thread IDs after this one, in code-point order. */
  readonly after?: string;
  /** The page size, from 1 to 1,000. */
  readonly limit: number;
}

/** The most threads that one query may return. */
export const threadQueryMax = 1000;

/**
 * History maintenance never disturbs a run. Pruning and run deletion throw `ThreadBusy` while the thread has an
 * active run (P3), and leave its epoch and head unchanged (P2). Only pruning is allowed while that run is paused.
 */
export interface HistoryStore {
  /** Lists a thread's commits for export, oldest first. Commits without a checkpoint are omitted. */
  commits(query: CommitsQuery): Promise<readonly StoredCommit[]>;
  /** Lists the IDs of threads that have commits. */
  threads(query: ThreadsQuery): Promise<readonly string[]>;
  /**
   * Deletes old checkpoints and unreferenced values, but never the current checkpoints. Resolves with the number of
   * checkpoints deleted.
   */
  prune(request: PruneRequest): Promise<number>;
  /**
   * Deletes a finished run's record and its checkpoints, except the thread's current ones. Its checkpoints are those that name
   * its ID, or one in the `formerRecords` of its first history entry. Does nothing for an unknown run.
   *
   * @throws `ThreadBusy` if the thread has an unfinished run.
   */
  deleteRun(runId: string): Promise<void>;
  /**
   * Deletes these records of the thread and nothing else, even while it has an active run. It ignores a record that is unknown,
   * unfinished or has a `pause`. Only the migration of a store from before release 0.9 needs it, and no other process then uses the store.
   */
  readonly deleteRecords?: ((threadId: string, runIds: readonly string[]) => Promise<void>) | undefined;
  /**
   * Advances the thread's last-used time to `atMs`, ignoring earlier times. Admissions and commits do this
   * automatically.
   */
  touch(threadId: string, atMs: number): Promise<void>;
  /** Deletes expired threads that have no unfinished run, and resolves with their IDs. */
  expire(request: ExpireRequest): Promise<readonly string[]>;
}
