/** Stops one run at its next superstep boundary, from which it can be resumed. Matches `RunControl` in LangGraph.js. */
export class RunControl {
  #reason: string | undefined;
  #drained = false;
  readonly #request: AbortController = new AbortController();

  /**
   * Asks the run to stop after its current superstep. The request cannot be withdrawn, and only the first reason is
   * kept. A run in its caller's process has no worker to hand off to, so it ends there and frees its thread.
   */
  requestDrain(reason = "shutdown"): void {
    this.#reason ??= reason;
    this.#request.abort();
  }

  /** @internal Aborts at the request, for a caller that is waiting between two attempts. */
  get drainSignal(): AbortSignal {
    return this.#request.signal;
  }

  get drainRequested(): boolean {
    return this.#reason !== undefined;
  }

  get drainReason(): string | undefined {
    return this.#reason;
  }

  /** True if the run stopped because of the request, and false if it completed or was interrupted first. */
  get drained(): boolean {
    return this.#drained;
  }

  /** Called by the engine between supersteps. Returns true if the run must stop now. */
  stopsHere(): boolean {
    if (this.#reason === undefined) return false;
    this.#drained = true;
    return true;
  }
}
