/**
 * Distinguishes a worker whose event loop is blocked from a dead one, using its out-of-band liveness signal. It
 * connects only after missed heartbeats, so healthy workers need no second connection.
 */
import type { Clock } from "../../../ports.ts";
import type { RemoteWorker, WorkerInfo } from "../../../run/worker-protocol-types.ts";

export interface BlockedWorkerMonitorOptions {
  readonly clock: Clock;
  readonly endpoint: RemoteWorker;
  /** How long one liveness signal stays valid. */
  readonly heartbeatTimeoutMs: number;
  /** Called on the first signal after `listen`, which means that the worker's event loop is blocked. */
  readonly onBlocked: () => void;
}

export class BlockedWorkerMonitor {
  readonly #options: BlockedWorkerMonitorOptions;
  #listening: AbortController | undefined;
  #lastSignalMs = Number.NEGATIVE_INFINITY;
  #blockedForMs = 0;

  constructor(options: BlockedWorkerMonitorOptions) {
    this.#options = options;
  }

  /** How long the event loop had been blocked at the last signal, or undefined if there is no recent signal. */
  get blockedForMs(): number | undefined {
    const isRecent = this.#options.clock.monotonicMs() - this.#lastSignalMs < this.#options.heartbeatTimeoutMs;
    return isRecent ? this.#blockedForMs : undefined;
  }

  /** The local monotonic time of the last signal. */
  get lastSignalMs(): number {
    return this.#lastSignalMs;
  }

  /** Connects to the liveness signal, unless already connected. */
  listen(worker: WorkerInfo): void {
    if (this.#listening || worker.pulsePort === undefined) return;
    const listening = new AbortController();
    const signals = this.#options.endpoint.pulse?.(worker, listening.signal);
    if (!signals) return;
    this.#listening = listening;
    void this.#read(signals, listening.signal).finally(() => {
      if (this.#listening === listening) this.stop();
    });
  }

  /** Disconnects, because the worker is responding again or has exited. */
  stop(): void {
    this.#listening?.abort();
    this.#listening = undefined;
    this.#lastSignalMs = Number.NEGATIVE_INFINITY;
  }

  async #read(signals: AsyncIterable<number>, signal: AbortSignal): Promise<void> {
    for await (const blockedForMs of signals) {
      if (signal.aborted) return;
      const first = this.blockedForMs === undefined;
      this.#lastSignalMs = this.#options.clock.monotonicMs();
      this.#blockedForMs = blockedForMs;
      if (first) this.#options.onBlocked();
    }
  }
}
