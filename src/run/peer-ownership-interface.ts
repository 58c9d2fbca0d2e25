/**
 * The consensus interface through which peers assign runs. It decides only which peer may attempt a run. The store
 * decides which may write, so a fault here can duplicate work but cannot corrupt a thread (docs/internals/protocol.md,
 * P25).
 */

export interface Assignment {
  readonly runId: string;
  readonly attempt: number;
  /** The worker that executes the attempt. */
  readonly workerId: string;
  /** The coordinator that handles the run's hand-offs and streams its events. */
  readonly coordinatorId: string;
  /** Increases with every assignment in the cluster. The worker's claim proposes it to the store. */
  readonly epoch: number;
}

/** Identifies a peer process. Both IDs are random and change with every restart. */
export interface PeerProcess {
  readonly coordinatorId: string;
  readonly workerId: string;
}

export interface OwnershipListener {
  /** Called with orphaned runs that this process's coordinator must adopt. */
  take(runIds: readonly string[]): void;
  /**
   * Called when the peers declare a process dead, before `take` is called with its runs. A process that receives its
   * own IDs was paused for too long and may enter again.
   */
  departed(process: PeerProcess): void;
}

export interface Ownership {
  /** Why consensus is unavailable, or undefined if it is available. */
  readonly problem: string | undefined;
  /** Calls `listener` whenever `problem` has changed. */
  onChange(listener: () => void): () => void;
  /** Registers this process for runs, replacing any earlier process of the same peer. Throws like `admit`. */
  enter(process: PeerProcess, listener: OwnershipListener): Promise<void>;
  /**
   * Resolves once the peers have recorded that this coordinator owns the run, which must already be stored. Idempotent.
   *
   * @throws `Unavailable` if no quorum responds in time. The proposal may still have been committed.
   */
  admit(runId: string): Promise<void>;
  /**
   * Proposes a worker for an attempt and returns the agreed assignment. It also admits the run if needed, which saves a
   * round trip. A later attempt always replaces an earlier one. Within an attempt, the first coordinator to propose
   * wins and may propose again; others receive its latest assignment.
   *
   * @throws `Unavailable` like `admit`, or `StaleAttempt` if a later attempt is already assigned.
   */
  assign(proposal: Omit<Assignment, "epoch">): Promise<Assignment>;
  /** Forgets a run that has ended. Notifications are batched, and a lost one is repaired later. */
  finish(runId: string): void;
  /** Hands this process's runs to the other peers, if they are reachable. */
  leave(): Promise<void>;
}
