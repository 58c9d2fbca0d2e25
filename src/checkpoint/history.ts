/** The part of the store port that looks after a thread's history as a whole: for people and sweeps, not for runs. */
import type { ThreadHead } from "../run/claim.ts";
import type { NewCheckpoint, TaskWrites } from "./commit.ts";

/** A commit as it lies in the store: what it wrote and nothing of what others did. */
export interface StoredCommit {
  readonly seq: number;
  readonly epoch: number;
  readonly checkpoint: NewCheckpoint;
  /** True where its checkpoint is gone, and what is left are values that later checkpoints are made of. */
  readonly hollow: boolean;
  /** Those beside its checkpoint, ordered by (path, taskId, kind). */
  readonly writes: readonly TaskWrites[];
}

export interface CommitsQuery {
  readonly threadId: string;
  /** Only later commits than this; 0 for all. */
  readonly afterSeq: number;
  /** At most this many; 1 to 1,000. */
  readonly limit: number;
}

export interface PruneRequest {
  readonly threadId: string;
  /** Checkpoints of each namespace that stay, the newest; 1 or more. Default 1. */
  readonly keepLast?: number;
  /** Only those that were committed before this wall-clock time (milliseconds) go. Default: all of the others. */
  readonly beforeMs?: number;
  /** For who has read the thread to know what may go: `Conflict` where a checkpoint has come since this head. */
  readonly ifHead?: ThreadHead;
}

export interface ExpireRequest {
  /** Threads that were last touched before this wall-clock time (milliseconds) go. */
  readonly beforeMs: number;
  /** At most this many; 1 to 1,000. */
  readonly limit: number;
}

export interface ThreadsQuery {
  /** Only threads whose id comes after this one, in code-point order; results come in that order. */
  readonly after?: string;
  /** At most this many; 1 to 1,000. */
  readonly limit: number;
}

export const threadQueryMax = 1000;

/**
 * Nothing here disturbs a run: what changes a thread throws `ThreadBusy` while one of its runs is not over (P3), and
 * leaves the thread's epoch and head where they are (P2).
 */
export interface HistoryStore {
  /** A thread's commits, oldest first: what an export is made of. Commits without a checkpoint left nothing. */
  commits(query: CommitsQuery): Promise<readonly StoredCommit[]>;
  /** Ids of threads that have commits. */
  threads(query: ThreadsQuery): Promise<readonly string[]>;
  /**
   * Lets go of old checkpoints, and of what no other is made of (`planPrune` says which). The thread's current
   * checkpoints stay as they are. Resolves with how many are gone.
   */
  prune(request: PruneRequest): Promise<number>;
  /**
   * Removes an ended run's record, and its checkpoints but for those that the thread stands on. Nothing where it is not
   * there; `ThreadBusy` while any run of its thread is not over.
   */
  deleteRun(runId: string): Promise<void>;
  /**
   * Says that the thread is in use, at this wall-clock time; an earlier one than is known changes nothing. Admissions
   * and commits say so by themselves.
   */
  touch(threadId: string, atMs: number): Promise<void>;
  /** Deletes threads that nobody has touched for long, but none with a run that is not over. Resolves with their ids. */
  expire(request: ExpireRequest): Promise<readonly string[]>;
}
