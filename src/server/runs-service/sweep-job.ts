/**
 * Schedules a sweep so that it also happens if no process lives for a whole interval.
 *
 * Every process sweeps once per interval, because another one may lack its encryption keys. Until its first turn, it watches a
 * due time in the store, which each finished sweep postpones. Of the processes that find it overdue, one wins a compare-and-set
 * and sweeps early. That only saves work: sweeps may overlap, and may stop at any store call.
 */

import type { Ports } from "../../ports.ts";
import { type BackgroundJob, sweepStartDelayMs } from "../../run/background-job.ts";
import { type DocumentKey, writeDocument } from "../../run/store/collections.ts";
import { readDocumentVersion } from "../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { Poller, type PollerOptions } from "../../util/poller.ts";

export interface SweepJobOptions extends Pick<PollerOptions, "intervalMs" | "subject"> {
  /** The store of one zone, which holds the due time. */
  readonly store: DocumentStore;
  /** Processes share a due time if they use the same key. */
  readonly key: DocumentKey;
  readonly ports: Ports;
  /** The signal aborts when the job is closed. */
  readonly sweep: (signal: AbortSignal) => Promise<void>;
  /** Resolves with false if this process must leave overdue sweeps, and the due time, to others. */
  readonly maySweepEarly?: () => Promise<boolean>;
}

/** An early sweep that has not finished is due again after this long. The delay doubles with each attempt, up to the interval. */
const retryMs = 300_000;
const attemptsBeforeWarning = 3;

export class SweepJob implements BackgroundJob {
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
    const waitMs = untilTurnMs > 0 ? await this.#claimIfDue().catch(() => retryMs) : 0;
    if (waitMs > 0) return Math.min(waitMs, untilTurnMs);
    try {
      await sweep(signal);
      if ((await maySweepEarly?.()) === false) return undefined;
      // Losing this write costs only another sweep.
      await this.#postpone(await readDocumentVersion(store, key), intervalMs, 0).catch(() => {});
    } catch (thrown) {
      if (!signal.aborted) throw thrown;
    }
    return undefined;
  }

  /** Returns 0 if this process is to sweep now, or else the time until it should look again. */
  async #claimIfDue(): Promise<number> {
    const { store, key, ports, intervalMs, subject, maySweepEarly } = this.#options;
    await ports.clock.sync?.();
    const version = await readDocumentVersion(store, key);
    const [dueMs = Number.NaN, attempts = 0] = version?.split("_", 2).map(Number) ?? [];
    const waitMs = dueMs - ports.clock.wallMs();
    // The due time is missing, or comes from a clock that was far ahead.
    if (!(waitMs < 2 * intervalMs)) {
      await this.#postpone(version, intervalMs, 0);
      return intervalMs;
    }
    if (waitMs > 0) return waitMs;
    if ((await maySweepEarly?.()) === false) return intervalMs;
    await this.#postpone(version, Math.min(intervalMs, retryMs * 2 ** attempts), attempts + 1);
    if (attempts >= attemptsBeforeWarning)
      ports.logger.log("warn", `Sweeps of ${subject} do not finish; keep one process running for longer`, { attempts });
    return 0;
  }

  /** The state is in the version, which a process can read without the writer's encryption key. */
  #postpone(expected: string | undefined, delayMs: number, attempts: number): Promise<void> {
    const { store, key, ports } = this.#options;
    const version = `${Math.ceil(ports.clock.wallMs() + delayMs)}_${attempts}_${ports.ids.next()}`;
    const value = new TextEncoder().encode('{"format":1}');
    return writeDocument(store, { key, version, value, expected: expected ?? null });
  }
}
