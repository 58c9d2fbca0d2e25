import { invalid } from "../../../errors.ts";
import { type Ports, systemPorts } from "../../../ports.ts";
import { jobIntervalsMs } from "../../../run/background-job.ts";
import { noProgress, type SweepProgress } from "../../../run/store/sweeps/sweep-progress.ts";
import type { Retention } from "../../../run/versions/graph-version-catalog.ts";
import { Poller } from "../../../util/concurrency/poller.ts";

export interface SweepOptions {
  /** The retention period in milliseconds. */
  readonly ttlMs: number;
  /** Milliseconds between sweeps. Default: a tenth of `ttlMs`, at least a second and at most an hour. */
  readonly everyMs?: number;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Ports;
  /** @internal Continues another process's sweep. An instance that has this is for one sweep only. */
  readonly progress?: SweepProgress;
  /** @internal The retention of the graphs that only other processes serve, by name. It applies where it keeps more. */
  readonly otherGraphs?: ReadonlyMap<string, Retention>;
}

export type SweepSubject = "threads" | "runs";

const minIntervalMs = 1_000;

/** The scheduling that thread expiry and run expiry share. Any number of processes may sweep one store. */
export abstract class PeriodicSweep {
  protected readonly ports: Ports;
  protected readonly ttlMs: number;
  /** @internal */
  protected readonly progress: SweepProgress;
  /** @internal */
  protected readonly otherGraphs: ReadonlyMap<string, Retention>;
  readonly #subject: SweepSubject;
  readonly #intervalMs: number;
  #poller: Poller | undefined;

  /** @throws `InvalidArgument` if a duration is not positive. */
  constructor(
    subject: SweepSubject,
    { ttlMs, everyMs, ports = systemPorts, progress = noProgress, otherGraphs = new Map() }: SweepOptions,
  ) {
    this.ports = ports;
    this.ttlMs = checkDurationMs("ttlMs", ttlMs);
    this.progress = progress;
    this.otherGraphs = otherGraphs;
    this.#subject = subject;
    this.#intervalMs = checkDurationMs("everyMs", everyMs ?? defaultSweepIntervalMs(subject, ttlMs));
  }

  /** Sweeps once, and resolves with the number of deletions. Rejects with the store's error. */
  abstract sweep(): Promise<number>;

  /** Starts sweeping periodically. The first sweep runs after `everyMs`. */
  start(): void {
    this.#poller ??= new Poller({
      ports: this.ports,
      intervalMs: this.#intervalMs,
      subject: `expired ${this.#subject}`,
      poll: () => sweepAndLog(this, this.#subject, this.ports),
    });
    this.#poller.start(this.#intervalMs);
  }

  /** @internal Returns how many milliseconds longer than `ttlMs` a graph's data is kept. */
  protected extraMsOf(graphName: string, ttl: "threadTtlMs" | "runTtlMs"): number {
    const retention = this.otherGraphs.get(graphName);
    return retention ? Math.max(0, (retention[ttl] ?? Number.POSITIVE_INFINITY) - this.ttlMs) : 0;
  }

  /** Cancels future sweeps. A sweep in progress finishes. */
  stop(): void {
    void this.#poller?.close();
    this.#poller = undefined;
  }
}

export function defaultSweepIntervalMs(subject: SweepSubject, ttlMs: number): number {
  const maxIntervalMs = subject === "threads" ? jobIntervalsMs.threadRetention : jobIntervalsMs.runRetention;
  return Math.min(maxIntervalMs, Math.max(minIntervalMs, ttlMs / 10));
}

export async function sweepAndLog(expiry: PeriodicSweep, subject: SweepSubject, { logger }: Ports): Promise<undefined> {
  const deleted = await expiry.sweep();
  if (deleted > 0) logger.log("info", `Deleted expired ${subject}`, { [subject]: deleted });
}

export function checkDurationMs(field: string, value: number): number {
  if (Number.isFinite(value) && value > 0) return value;
  throw invalid(field, `must be a positive number of milliseconds, got ${value}`);
}
