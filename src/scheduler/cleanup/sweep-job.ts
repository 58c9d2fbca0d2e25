/**
 * Schedules a sweep so that it also happens if no process lives for a whole interval.
 *
 * Every process sweeps once per interval, because another one may lack its encryption keys. Until its first turn, it watches a
 * due time in the store, which each finished sweep postpones. Of the processes that find it overdue, one wins a compare-and-set
 * and sweeps early. That only saves work: sweeps may overlap, and may stop at any store call.
 *
 * An early sweep also stores its position, so that a series of short-lived processes gets through a long scan.
 */

import type { Ports } from "../../ports.ts";
import { type BackgroundJob, sweepStartDelayMs } from "../../run/background-job.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { readDocumentVersion } from "../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import {
  parseSweepVersion,
  readSweepPosition,
  type SweepPosition,
  writeSweepDocument,
} from "../../run/store/sweeps/sweep-documents.ts";
import { noProgress, type SweepProgress } from "../../run/store/sweeps/sweep-progress.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { Poller, type PollerOptions } from "../../util/concurrency/poller.ts";

interface SweepJobOptions extends Pick<PollerOptions, "intervalMs" | "subject"> {
  /** The store of one zone, which holds the due time. */
  readonly store: DocumentStore;
  /** Processes share a due time if they use the same key. */
  readonly key: DocumentKey;
  readonly ports: Ports;
  /** The signal aborts when the job is closed. */
  readonly sweep: (signal: AbortSignal, progress: SweepProgress) => Promise<void>;
  /** Resolves with false if this process must leave overdue sweeps, and the due time, to others. */
  readonly maySweepEarly?: () => Promise<boolean>;
}

/** An early sweep that has stopped is due again after this long. Each attempt without progress doubles that, up to the interval. */
const retryMs = 300_000;
const attemptsBeforeWarning = 3;
/** An edge worker's maintenance sweeps for only 20 seconds. */
const savePositionMs = 1_000;

/** Gives each zone's store a sweep of its own, so that no position leaves its zone and no zone holds up another. */
export function sweepEachZone(
  { saver, ports }: { readonly saver: Saver; readonly ports: Ports },
  describe: (store: Saver) => Omit<SweepJobOptions, "store" | "ports">,
): BackgroundJob {
  const jobs = zoneStores(saver).map((store) => new SweepJob({ ...describe(store), store, ports }));
  return {
    start() {
      for (const job of jobs) job.start();
    },
    close: async () => void (await Promise.all(jobs.map((job) => job.close()))),
  };
}

class SweepJob implements BackgroundJob {
  readonly #options: SweepJobOptions;
  readonly #poller: Poller;
  readonly #closing = new AbortController();
  #firstTurnMs: number | undefined;

  constructor(options: SweepJobOptions) {
    this.#options = options;
    this.#poller = new Poller({ ...options, poll: () => this.#poll() });
  }

  start(): void {
    const { ports, intervalMs } = this.#options;
    this.#firstTurnMs ??= ports.clock.monotonicMs() + intervalMs;
    this.#poller.start(sweepStartDelayMs);
  }

  /** Aborts a sweep in progress, and does not wait for it. */
  async close(): Promise<void> {
    this.#closing.abort();
    void this.#poller.close();
  }

  async #poll(): Promise<number | undefined> {
    const { store, key, ports, intervalMs, sweep, maySweepEarly } = this.#options;
    const { signal } = this.#closing;
    const untilTurnMs = this.#firstTurnMs! - ports.clock.monotonicMs();
    // Usually another process has won the write. If the store is failing, the sweep at this process's turn reports that.
    const claim = untilTurnMs > 0 ? await this.#claimIfDue().catch(() => retryMs) : noProgress;
    if (typeof claim === "number") return Math.min(claim, untilTurnMs);
    try {
      await sweep(signal, claim);
      if ((await maySweepEarly?.()) === false) return undefined;
      // Losing this write costs only another sweep.
      await this.#postpone(await readDocumentVersion(store, key), intervalMs, 0).catch(() => {});
    } catch (thrown) {
      if (!signal.aborted) throw thrown;
    }
    return undefined;
  }

  /** Returns the progress if this process is to sweep now, or else the time until it should look again. */
  async #claimIfDue(): Promise<SweepProgress | number> {
    const { store, key, ports, intervalMs, subject, maySweepEarly } = this.#options;
    await ports.clock.sync?.();
    const version = await readDocumentVersion(store, key);
    const { dueMs, attempts } = parseSweepVersion(version);
    const waitMs = dueMs - ports.clock.wallMs();
    // The due time is missing, or comes from a clock that was far ahead.
    if (!(waitMs < 2 * intervalMs)) {
      await this.#postpone(version, intervalMs, 0);
      return intervalMs;
    }
    if (waitMs > 0) return waitMs;
    if ((await maySweepEarly?.()) === false) return intervalMs;
    const isStuck = attempts >= attemptsBeforeWarning;
    // A scan that cannot get past its position must not keep the earlier ones from running.
    const position = isStuck ? undefined : await readSweepPosition(store, key).catch(() => undefined);
    const claimed = await this.#postpone(version, retryMs * 2 ** attempts, attempts + 1, position);
    if (isStuck)
      ports.logger.log("warn", `Sweeps of ${subject} do not finish; keep one process running for longer`, { attempts });
    return this.#trackProgress(claimed, position);
  }

  /** Each stored position postpones the due time, which keeps other processes from repeating a sweep that is advancing. */
  #trackProgress(version: string, resumeAt: SweepPosition | undefined): SweepProgress {
    const { clock } = this.#options.ports;
    let scan = "";
    let savedAtMs = clock.monotonicMs();
    return {
      begin(name) {
        if (resumeAt && resumeAt.scan !== name) return undefined;
        const after = resumeAt?.after ?? "";
        [scan, resumeAt] = [name, undefined];
        return after;
      },
      advance: async (after) => {
        if (this.#closing.signal.aborted || clock.monotonicMs() < savedAtMs + savePositionMs) return;
        // This fails once another process has claimed or finished the sweep, and after an erasure. That costs only repeated reads.
        version = await this.#postpone(version, retryMs, 0, { scan, after }).catch(() => version);
        savedAtMs = clock.monotonicMs();
      },
    };
  }

  /** Returns the new version. */
  async #postpone(
    expected: string | undefined,
    delayMs: number,
    attempts: number,
    position?: SweepPosition,
  ): Promise<string> {
    const { store, key, ports, intervalMs } = this.#options;
    const dueMs = Math.ceil(ports.clock.wallMs() + Math.min(intervalMs, delayMs));
    return await writeSweepDocument(store, ports.ids, { key, expected }, { dueMs, attempts, position });
  }
}
