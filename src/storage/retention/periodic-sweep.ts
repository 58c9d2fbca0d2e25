import { invalid } from "../../errors.ts";
import { type Ports, systemPorts } from "../../ports.ts";
import { jobIntervalsMs } from "../../run/background-job.ts";
import { Poller } from "../../util/poller.ts";

export interface SweepOptions {
  /** The retention period in milliseconds. */
  readonly ttlMs: number;
  /** Milliseconds between sweeps. Default: a tenth of `ttlMs`, at least a second and at most an hour. */
  readonly everyMs?: number;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Ports;
}

const minIntervalMs = 1_000;

/** The scheduling that thread expiry and run expiry share. Any number of processes may sweep one store. */
export abstract class PeriodicSweep {
  protected readonly ports: Ports;
  protected readonly ttlMs: number;
  readonly #subject: "threads" | "runs";
  readonly #intervalMs: number;
  #poller: Poller | undefined;

  /** @throws `InvalidArgument` if a duration is not positive. */
  constructor(subject: "threads" | "runs", { ttlMs, everyMs, ports = systemPorts }: SweepOptions) {
    this.ports = ports;
    this.ttlMs = checkDurationMs("ttlMs", ttlMs);
    this.#subject = subject;
    const maxIntervalMs = subject === "threads" ? jobIntervalsMs.threadRetention : jobIntervalsMs.runRetention;
    this.#intervalMs = checkDurationMs(
      "everyMs",
      everyMs ?? Math.min(maxIntervalMs, Math.max(minIntervalMs, ttlMs / 10)),
    );
  }

  /** Sweeps once, and resolves with the number of deletions. Rejects with the store's error. */
  abstract sweep(): Promise<number>;

  /** Starts sweeping periodically. The first sweep runs after `everyMs`. */
  start(): void {
    this.#poller ??= new Poller({
      ports: this.ports,
      intervalMs: this.#intervalMs,
      subject: `expired ${this.#subject}`,
      poll: () => this.#sweepAndLog(),
    });
    this.#poller.start(this.#intervalMs);
  }

  /** Cancels future sweeps. A sweep in progress finishes. */
  stop(): void {
    void this.#poller?.close();
    this.#poller = undefined;
  }

  async #sweepAndLog(): Promise<undefined> {
    const deleted = await this.sweep();
    if (deleted > 0) this.ports.logger.log("info", `Deleted expired ${this.#subject}`, { [this.#subject]: deleted });
  }
}

export function checkDurationMs(field: string, value: number): number {
  if (Number.isFinite(value) && value > 0) return value;
  throw invalid(field, `must be a positive number of milliseconds, got ${value}`);
}
