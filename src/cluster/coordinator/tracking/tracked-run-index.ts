/** Indexes a coordinator's tracked runs by run ID and by thread. */
import type { WorkerLink } from "../workers/worker-link.ts";
import type { TrackedRun } from "./tracked-run.ts";

/** The most queued runs, oldest first, that a peer without a quorum rechecks per sweep. */
const maxQueuedRechecks = 500;

export class TrackedRunIndex {
  readonly #runs: Map<string, TrackedRun> = new Map();
  /** Lets a finished run find its thread's next run without scanning all runs. Most threads have one, for which a set is too large. */
  readonly #threads: Map<string, TrackedRun[]> = new Map();

  has(runId: string): boolean {
    return this.#runs.has(runId);
  }

  get(runId: string): TrackedRun | undefined {
    return this.#runs.get(runId);
  }

  get size(): number {
    return this.#runs.size;
  }

  get all(): TrackedRun[] {
    return [...this.#runs.values()];
  }

  add(tracked: TrackedRun): void {
    this.#runs.set(tracked.runId, tracked);
    const { threadId } = tracked.record.spec;
    const others = this.#threads.get(threadId);
    if (others) others.push(tracked);
    else this.#threads.set(threadId, [tracked]);
  }

  delete(tracked: TrackedRun): void {
    this.#runs.delete(tracked.runId);
    const { threadId } = tracked.record.spec;
    const others = this.#threads.get(threadId);
    if (others?.includes(tracked)) others.splice(others.indexOf(tracked), 1);
    if (others?.length === 0) this.#threads.delete(threadId);
  }

  clear(): void {
    this.#runs.clear();
    this.#threads.clear();
  }

  placedOn(link: WorkerLink): TrackedRun[] {
    return this.all.filter((tracked) => tracked.phase === "placed" && tracked.link === link);
  }

  queued(containsRun: (runId: string) => boolean): TrackedRun[] {
    return this.all.filter(({ phase, runId }) => phase === "queued" && containsRun(runId));
  }

  /**
   * Returns each thread's first run that another coordinator may be handling. If `isPartitioned`, this includes queued
   * runs, which the other peers may have adopted.
   */
  waiting(containsRun: (runId: string) => boolean, isPartitioned: boolean): TrackedRun[] {
    const { all } = this;
    const waiting = all.filter(({ phase }) => phase === "waiting");
    if (isPartitioned) waiting.push(...all.filter(({ phase }) => phase === "queued").slice(0, maxQueuedRechecks));
    return firstPerThread(waiting.filter(({ runId }) => containsRun(runId)));
  }

  /** Returns the thread's first waiting run among those that `includes` accepts, or an empty list. */
  nextOnThread(threadId: string, includes: (tracked: TrackedRun) => boolean = () => true): TrackedRun[] {
    const all = this.#threads.get(threadId)?.filter(includes);
    return all ? firstPerThread(all.filter(({ phase }) => phase === "waiting")) : [];
  }
}

/** Keeps each thread's earliest admitted run, since later ones cannot become active before it. */
function firstPerThread(waiting: readonly TrackedRun[]): TrackedRun[] {
  const first = new Map<string, TrackedRun>();
  for (const tracked of waiting) {
    const { threadId } = tracked.record.spec;
    const other = first.get(threadId);
    if (!other || tracked.record.ticket < other.record.ticket) first.set(threadId, tracked);
  }
  return [...first.values()];
}
