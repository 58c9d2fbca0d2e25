/**
 * Wakes one store's paused runs when they are due. It keeps a single timer, for the earliest due time that it knows. Each poll wakes the
 * due runs and returns the next due time. The saver reports the due times that this process stores, and a periodic poll finds those of
 * other processes. Any number of processes may poll, because the store gives each wake-up to only one (P37).
 */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import { type BackgroundJob, jobIntervalsMs, virtualPollIntervalMs } from "../../run/background-job.ts";
import { zoned } from "../../run/ids.ts";
import type { WaitStore } from "../../run/store/wait-store-interface.ts";
import { outsideRequest } from "../../util/outside-request.ts";

/** Runs that are due within this time of each other share a poll. */
const minPollDelayMs = 25;
/** The longest delay that every timer accepts. A poll that comes early schedules another. */
const maxDelayMs = 2 ** 31 - 1;
/** After a failure, or if a due run's thread was busy, the delay grows from this value. */
const minRetryMs = 200;
/** A process outside the store's zone may have to pass a run on, which is slow. So it lets those inside try first. */
const outsideZoneDelayMs = 1_000;

export class RunWaker implements BackgroundJob {
  readonly #coordinator: CoordinatorCore;
  readonly #waits: WaitStore;
  /** An ID in the store's zone. */
  readonly #zoneId: string;
  /** The wall time of the next poll. During a poll, it is the earliest due time that has been reported since its last query. */
  #nextPollMs = Number.POSITIVE_INFINITY;
  #lastPollMs = Number.NEGATIVE_INFINITY;
  #retryMs = minRetryMs;
  #polling: Promise<void> | undefined;
  #cancelTimer: (() => void) | undefined;
  #stopListening: (() => void) | undefined;
  #closed = false;

  constructor(coordinator: CoordinatorCore, waits: WaitStore, zone: string) {
    this.#coordinator = coordinator;
    this.#waits = waits;
    this.#zoneId = zoned(zone, "any");
  }

  start(): void {
    if (this.#stopListening || this.#closed) return;
    this.#stopListening = this.#waits.listen((dueMs) => this.#schedule(dueMs));
    this.#schedule(0);
  }

  /** Polls no later than at this time, and starts polling if necessary. */
  expect(dueMs: number): void {
    this.start();
    this.#schedule(dueMs);
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#stopListening?.();
    this.#cancelTimer?.();
    await this.#polling;
  }

  #schedule(dueMs: number): void {
    if (dueMs >= this.#nextPollMs || this.#closed) return;
    this.#nextPollMs = dueMs;
    if (this.#polling) return;
    const { clock, timers } = this.#coordinator.ports;
    const delayMs = Math.max(0, dueMs - clock.wallMs(), this.#lastPollMs + minPollDelayMs - clock.monotonicMs());
    const poll = () => {
      this.#polling = outsideRequest(() => this.#poll());
    };
    this.#cancelTimer?.();
    this.#cancelTimer = timers.after(Math.min(Math.ceil(delayMs), maxDelayMs), poll, { keepAlive: false });
  }

  async #poll(): Promise<void> {
    const { clock, timers, logger, skipsPeriodicChecks } = this.#coordinator.ports;
    this.#lastPollMs = clock.monotonicMs();
    let dueMs: number | undefined;
    try {
      dueMs = await this.#wakeDueRuns();
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      if (!this.#closed) logger.log("warn", "Failed to wake the runs that are due; will retry", { code });
    }
    const intervalMs = timers.virtual ? virtualPollIntervalMs : jobIntervalsMs.wakeUps;
    const nowMs = clock.wallMs();
    const nextMs = Math.min(
      this.#nextPollMs,
      dueMs ?? nowMs + this.#retryMs,
      skipsPeriodicChecks ? Number.POSITIVE_INFINITY : nowMs + intervalMs,
    );
    this.#retryMs = dueMs === undefined ? Math.min(intervalMs, this.#retryMs * 2) : minRetryMs;
    [this.#polling, this.#nextPollMs] = [undefined, Number.POSITIVE_INFINITY];
    this.#schedule(nextMs);
  }

  /** Returns when to poll next, or undefined if a run that is due could not be woken. */
  async #wakeDueRuns(): Promise<number | undefined> {
    const coordinator = this.#coordinator;
    const { enforcer, ports } = coordinator;
    this.#nextPollMs = Number.POSITIVE_INFINITY;
    // Connecting dials the workers and starts recovery, which a build or `recoverOnStart: false` must not do without cause.
    if (!coordinator.hasBegunToConnect) {
      const dueMs = await coordinator.wokenRuns.readNextDueMs(this.#waits);
      if (dueMs > ports.clock.wallMs()) return dueMs;
    }
    await coordinator.connect();
    await ports.clock.sync?.();
    await enforcer.storeRegion(this.#zoneId);
    // A peer without a quorum could not place the runs.
    while (!this.#closed && coordinator.problem === undefined) {
      const startMs = ports.clock.wallMs();
      const dueMs = await coordinator.wokenRuns.wakePage(this.#waits);
      if (dueMs === undefined) continue;
      if (dueMs <= startMs) return undefined;
      return dueMs + (enforcer.isOutsideStoreZone(this.#zoneId) ? outsideZoneDelayMs : 0);
    }
    return undefined;
  }
}
