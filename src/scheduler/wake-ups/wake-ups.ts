/** The job that wakes paused runs. It has a waker for each zone's store, so that an unreachable one does not delay the others. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { PerZoneInstances } from "../../cluster/coordinator/per-zone-instances.ts";
import type { BackgroundJob } from "../../run/background-job.ts";
import type { SpecSummary } from "../../run/run-summary.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import { endInterrupts } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { OwnRunWaker } from "./own-run-waker.ts";
import { RunWaker } from "./run-waker.ts";

export class WakeUps implements BackgroundJob {
  readonly #wakers: PerZoneInstances<RunWaker> | undefined;
  readonly #ownRuns: OwnRunWaker;
  readonly #ownsThread: ((threadId: string) => boolean) | undefined;

  /** With `ownsThread`, it wakes only the runs that it has seen pause on those threads. */
  constructor(coordinator: CoordinatorCore, ownsThread: ((threadId: string) => boolean) | undefined) {
    this.#ownsThread = ownsThread;
    this.#ownRuns = new OwnRunWaker(coordinator);
    if (!ownsThread)
      this.#wakers = new PerZoneInstances(
        coordinator.saver,
        ({ waits }, _, zone) => new RunWaker(coordinator, waits, zone),
      );
    coordinator.onEnded((end, spec) => this.#onEnded(end, spec));
  }

  start(): void {
    for (const waker of this.#wakers?.all ?? []) waker.start();
  }

  async close(): Promise<void> {
    this.#ownRuns.close();
    await Promise.all(this.#wakers?.all.map((waker) => waker.close()) ?? []);
  }

  /**
   * Arranges the wake-up of a run that has just paused, or of the parent of a child that has ended. It starts the waker if necessary,
   * because a coordinator that lives for one request, as on an edge runtime, never calls `start`.
   */
  #onEnded(end: RunEnd, { runId, threadId, parent }: SpecSummary): void {
    const waker = this.#wakers?.forRun(runId);
    if (parent) waker?.start();
    if (end.status !== "interrupted") return;
    // An answer wakes its run itself.
    if (end.dueMs === undefined && !endInterrupts(end).some(({ wait }) => wait)) return;
    if (this.#ownsThread?.(threadId)) void this.#ownRuns.watch(runId);
    else waker?.expect(end.dueMs ?? Number.POSITIVE_INFINITY);
  }
}
