/** The worker's slot of a run. */
export interface RunSlot {
  /** Whether `retake` could exceed the limit of the run's queue key. Such a parent is suspended, so that its next run queues. */
  readonly hasConcurrencyLimit: boolean;
  /** How many slots the worker has now. */
  workerSlots(): number;
  /** How long the worker holds tokens now, in order to send them together. */
  tokenWindowMs(): number;
  /** Lets another run use the slot. Returns false if the worker already keeps as many runs without a slot as it may. */
  release(): boolean;
  /** Takes a slot again at once, even if none is free. */
  retake(): void;
  /**
   * Like `release`, for a task that waits for a shared limit. The run still counts against its queue key's concurrency.
   * Returns the function that ends this wait, or undefined if the run keeps its slot.
   */
  releaseForLimit(): (() => void) | undefined;
}
