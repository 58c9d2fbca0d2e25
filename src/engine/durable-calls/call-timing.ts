/**
 * Detects calls that follow untracked work, such as a plain `fetch`. Every other call is made in the microtasks after an earlier
 * call or result, so each replay makes it at the same position.
 */

/** A `delayed` call followed untracked work, an `overlapping` one began while another was running, and a `concurrent` one did both. */
export type CallTiming = "delayed" | "overlapping" | "concurrent";

/** Lets a result pass through several async functions. */
const microtasksPerResult = 32;

export class CallTimingTracker {
  #activity = 0;
  #isReacting = false;

  get isFirstCall(): boolean {
    return this.#activity === 0;
  }

  /** Returns the timing of a call that is made now. The first call is never delayed, because nothing precedes it. */
  classify(overlaps: boolean): CallTiming | undefined {
    if (this.isFirstCall || this.#isReacting) return overlaps ? "overlapping" : undefined;
    return overlaps ? "concurrent" : "delayed";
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
