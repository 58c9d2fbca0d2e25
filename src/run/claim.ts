/** Who holds a thread for writing, and where it stood when it was taken. */

/** Proof of a claim; travels with every write. */
export interface Fence {
  readonly threadId: string;
  readonly epoch: number;
  /** 22 random characters or more, made by the claimer. */
  readonly nonce: string;
}

/** Where a thread stands. A thread without commits has seq 0 and nulls. */
export interface ThreadHead {
  /** Id of the last commit, whatever its namespace. */
  readonly commitId: string | null;
  /** The store's count of commits on the thread. */
  readonly seq: number;
  /** The root namespace's current checkpoint. */
  readonly checkpointId: string | null;
  /** The run that wrote that checkpoint. */
  readonly runId: string | null;
}

export const noHead: ThreadHead = { commitId: null, seq: 0, checkpointId: null, runId: null };

export interface Claimer {
  /** Incarnation id of the claiming worker. */
  readonly owner: string;
  /** Fresh for each claim, kept when the same claim is issued again after a lost answer. */
  readonly nonce: string;
}

export interface Taken {
  readonly fence: Fence;
  readonly head: ThreadHead;
}
