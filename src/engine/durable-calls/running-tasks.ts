/** The durable calls that a root superstep's nodes and their subgraphs are running. */

interface NodeAttempt {
  readonly hasReturned: boolean | undefined;
  cutOff(): void;
}

export class RunningTasks {
  /** Set once the superstep has ended, so that no retry in this run can need their results. */
  isClosed = false;
  /** Maps each call to the attempt of its outermost node. */
  readonly #nodes: Map<Promise<unknown>, NodeAttempt> = new Map();

  add(work: Promise<unknown>, node: NodeAttempt): void {
    this.#nodes.set(work, node);
  }

  delete(work: Promise<unknown>): void {
    this.#nodes.delete(work);
  }

  /** Call this when the superstep has failed. Resolves once the calls have ended. The failed nodes can make no new ones. */
  finish(): Promise<unknown> | undefined {
    for (const node of new Set(this.#nodes.values())) if (!node.hasReturned) node.cutOff();
    return this.#nodes.size > 0 ? Promise.allSettled(this.#nodes.keys()) : undefined;
  }
}
