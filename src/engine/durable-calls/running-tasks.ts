/** The durable calls that a root superstep's nodes and their subgraphs are running. */

interface NodeAttempt {
  readonly hasReturned: boolean | undefined;
  cutOff(): void;
}

export class RunningTasks {
  /** Set once the superstep has failed, and only waits for these calls. */
  isFinishing = false;
  /** Set once the superstep has ended, so that no retry in this run can need their results. */
  isClosed = false;
  /** Maps each call to the attempt of its outermost node. */
  readonly #nodeByCall: Map<Promise<unknown>, NodeAttempt> = new Map();

  add(work: Promise<unknown>, node: NodeAttempt): void {
    this.#nodeByCall.set(work, node);
  }

  delete(work: Promise<unknown>): void {
    this.#nodeByCall.delete(work);
  }

  /** Cuts off the failed nodes, so that they start no further work. Resolves once their running calls have ended. */
  finish(): Promise<unknown> | undefined {
    this.isFinishing = true;
    for (const node of new Set(this.#nodeByCall.values())) if (!node.hasReturned) node.cutOff();
    return this.#nodeByCall.size > 0 ? Promise.allSettled(this.#nodeByCall.keys()) : undefined;
  }
}
