/** Which thread a run is of. That never changes while the run is in the store, so that most look-ups need no call. */
const placesMax = 10_000;
/** Many go at once: to find its oldest entry a map walks over all that were deleted before. */
const placesKept = 9_000;

export class Places {
  readonly #threads: Map<string, string> = new Map();

  get(runId: string): string | undefined {
    return this.#threads.get(runId);
  }

  set(runId: string, threadId: string): void {
    this.#threads.delete(runId);
    this.#threads.set(runId, threadId);
    if (this.#threads.size <= placesMax) return;
    for (const oldest of this.#threads.keys()) {
      if (this.#threads.size <= placesKept) return;
      this.#threads.delete(oldest);
    }
  }

  delete(runId: string): void {
    this.#threads.delete(runId);
  }
}
