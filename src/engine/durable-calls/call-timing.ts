/**
 * Detects calls that follow untracked work, such as a plain `fetch`. Every other call is made in the microtasks after an earlier
 * call or result, so each replay makes it at the same position.
 */

/** `delayed`: the call followed untracked work. `concurrent`: it also overlapped another call. */
export type CallTiming = "delayed" | "concurrent";

/** Lets a result pass through several async functions. */
const microtasksPerResult = 32;

export class CallTimingTracker {
  #activity = 0;
  #isReacting = false;

  get isFirstCall(): boolean {
    return this.#activity === 0;
  }

  /** Whether untracked work has passed since the attempt's last call or result. False before its first call. */
  get isDelayed(): boolean {
    return !this.isFirstCall && !this.#isReacting;
  }

  /** Notes a call, or the delivery of a result. */
  readonly onActivity = (): void => {
    this.#activity++;
    if (this.#isReacting) return;
    this.#isReacting = true;
    void drainMicrotasks(() => this.#activity).then(() => {
      this.#isReacting = false;
    });
  };
}

/** Resolves once the task has stopped reacting to a result, as shown by a counter of its activity. */
export async function drainMicrotasks(activity: () => number): Promise<void> {
  for (let seen = -1; seen !== activity(); ) {
    seen = activity();
    for (let tick = 0; tick < microtasksPerResult; tick++) await undefined;
  }
}
