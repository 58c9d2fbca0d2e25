/**
 * Only a worker can compute a run's concurrency key, so each run of a limited workflow is dispatched once before it is parked. A
 * backlog of them is older than the work behind it, and would keep that work waiting. So each refusal gives other work one turn.
 */

import type { TrackedRun } from "../../dispatch/tracked-run.ts";

export class RefusalTurns {
  readonly #refusedRuns: WeakSet<TrackedRun> = new WeakSet();
  /** The workflows that owe turns. */
  readonly #graphs: Set<string> = new Set();
  #owed = 0;

  recordRefusal(tracked: TrackedRun): void {
    this.#refusedRuns.add(tracked);
    this.#graphs.add(tracked.record.spec.graph.name);
    this.#owed++;
  }

  recordPlacement({ record }: TrackedRun): void {
    if (this.#owed > 0 && !this.#graphs.has(record.spec.graph.name) && --this.#owed === 0) this.reset();
  }

  /** A run that has a permit, or has been let out of its line to take one, never yields. */
  mustYield(tracked: TrackedRun): boolean {
    const { spec, state } = tracked.record;
    return (
      this.#graphs.has(spec.graph.name) && !spec.chain && state.claimSeq === null && !this.#refusedRuns.has(tracked)
    );
  }

  reset(): void {
    this.#graphs.clear();
    this.#owed = 0;
  }
}
