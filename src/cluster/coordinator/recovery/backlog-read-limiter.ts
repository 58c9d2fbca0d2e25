/**
 * Keeps recovery sweeps from rereading a backlog, which would load the store that has to drain it. A live coordinator's
 * queued runs need no recovery. A store that can filter them out does so; on others, scans of queued runs are spaced out.
 */

import type { RunRecord } from "../../../run/run-record.ts";
import { payloadBytesOf } from "../../../run/run-summary.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import type { TrackedRun } from "../tracking/tracked-run.ts";
import type { ProcessLivenessTracker } from "./process-liveness-tracker.ts";
import type { StrandedRuns } from "./stranded-runs.ts";

/** How much of the backlog each kind of read may load per sweep, on average. */
const bytesPerSweep = 100 * 1024;
/** What a record costs apart from its input and settings. */
const recordBytes = 1024;
/** A smaller backlog is not worth the extra query that skipping it takes. */
const minSkippedBytes = 32 * 1024;
const maxPausedSweeps = 60;

export class BacklogReadLimiter {
  readonly #saver: Saver;
  readonly #liveness: ProcessLivenessTracker;
  readonly #stranded: StrandedRuns | undefined;
  readonly #skipped: Set<string> = new Set();
  /** What the current scan has read, by coordinator. */
  readonly #scannedBytes: Map<string, number> = new Map();
  #pausedSweeps = 0;
  #deathsBeforeScan = 0;
  #nextWaiting = 0;

  constructor(saver: Saver, liveness: ProcessLivenessTracker, stranded?: StrandedRuns) {
    this.#saver = saver;
    this.#liveness = liveness;
    this.#stranded = stranded;
  }

  /** The live coordinators whose queued runs the store should leave out. */
  get skipped(): readonly string[] {
    return [...this.#skipped];
  }

  /** Whether other live coordinators had queued runs at the last scan. */
  get othersHaveBacklog(): boolean {
    return this.#skipped.size > 0 || this.#scannedBytes.size > 0;
  }

  /** Resolves with false if this sweep should read only running runs. A death or a stranded run ends such a pause. */
  async beginSweep(): Promise<boolean> {
    for (const coordinator of this.#skipped) {
      const runIds = await this.#saver.listOwnedRunIds?.({ coordinator, limit: 1 });
      if (!runIds?.length || !this.#keepsQueue(coordinator)) this.#skipped.delete(coordinator);
    }
    const hasNewDeath = this.#liveness.deaths !== this.#deathsBeforeScan;
    this.#pausedSweeps = hasNewDeath || this.#stranded?.hasAdoptable ? 0 : Math.max(0, this.#pausedSweeps - 1);
    return this.#pausedSweeps === 0;
  }

  beginScan(): void {
    this.#scannedBytes.clear();
    this.#deathsBeforeScan = this.#liveness.deaths;
  }

  /** Counts a scanned record of another coordinator. */
  count(record: RunRecord): void {
    const { status, coordinator } = record.state;
    if (status !== "queued" || coordinator === null || this.#liveness.checkOwnerDead(coordinator) !== false) return;
    const bytes = (this.#scannedBytes.get(coordinator) ?? 0) + recordBytes + payloadBytesOf(record.spec);
    this.#scannedBytes.set(coordinator, bytes);
    if (this.#saver.listOwnedRunIds && bytes >= minSkippedBytes && this.#keepsQueue(coordinator))
      this.#skipped.add(coordinator);
  }

  /** This coordinator's own backlog counts too, because the store reads those runs to filter them out. */
  finishScan(ownBacklog: () => readonly TrackedRun[]): void {
    if (this.#saver.listOwnedRunIds) return;
    const sizes = [...this.#scannedBytes.values(), ...ownBacklog().map(sizeOf)];
    this.#pausedSweeps = Math.min(maxPausedSweeps, Math.floor(sizes.reduce((a, b) => a + b, 0) / bytesPerSweep));
  }

  /** Selects the waiting runs to reread in this sweep. Those in a live coordinator's queue take turns. */
  selectWaiting(waiting: readonly TrackedRun[], startedIds: ReadonlySet<string>): TrackedRun[] {
    const isInQueue = ({ runId, phase, record: { state } }: TrackedRun) =>
      phase === "waiting" &&
      state.status === "queued" &&
      !startedIds.has(runId) &&
      state.coordinator !== null &&
      this.#keepsQueue(state.coordinator);
    const selected = waiting.filter((tracked) => !isInQueue(tracked));
    const queued = waiting.filter(isInQueue);
    for (let count = 0, bytes = 0; count < queued.length && bytes < bytesPerSweep; count++) {
      const tracked = queued[this.#nextWaiting++ % queued.length]!;
      selected.push(tracked);
      bytes += sizeOf(tracked);
    }
    return selected;
  }

  #keepsQueue(coordinator: string): boolean {
    return this.#liveness.checkOwnerDead(coordinator) === false && !this.#stranded?.canAdoptFrom(coordinator);
  }
}

function sizeOf({ payloadBytes }: TrackedRun): number {
  return recordBytes + payloadBytes;
}
