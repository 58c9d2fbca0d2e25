/** The event logs of a worker's attempts. They share a memory limit, and each outlives its attempt for a while. */
import type { Timers } from "../../../ports.ts";
import type { RunEvent } from "../../../run/events/run-event.ts";
import type { Dispatch, ReplayRequest } from "../../../run/worker-protocol-types.ts";
import { AttemptEventLog } from "./attempt-event-log.ts";

export const maxWorkerReplayBytes: number = 64 * 1024 * 1024;
/** About 130,000 tokens of a native agent. */
export const maxRunReplayBytes: number = 8 * 1024 * 1024;
/** Long enough for a client that was reconnecting when its answer ended. */
export const replayRetentionMs = 30_000;
const maxFinishedLogs = 10_000;
/** Eviction frees a quarter of the limit, so that it does not run for every event. */
const keptFraction = 0.75;

export class EventLogRegistry {
  readonly #timers: Timers;
  readonly #logs: Map<string, AttemptEventLog> = new Map();
  /** The logs of ended attempts, oldest first, with the functions that cancel their expiry. */
  readonly #finished: Map<AttemptEventLog, () => void> = new Map();
  #bytes = 0;
  /** True once a coordinator has connected. A worker that only serves single calls is never asked to replay. */
  keepsFinished = false;

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  get bytes(): number {
    return this.#bytes;
  }

  open(attempt: Pick<Dispatch, "runId" | "attempt">): AttemptEventLog {
    const previous = this.#logs.get(attempt.runId);
    if (previous) this.remove(previous);
    const log: AttemptEventLog = new AttemptEventLog(attempt, (deltaBytes) => {
      this.#bytes += deltaBytes;
      if (deltaBytes > 0) this.#enforceLimits(log);
    });
    this.#logs.set(log.runId, log);
    return log;
  }

  /** Returns undefined if the attempt is unknown. */
  read(request: ReplayRequest): RunEvent[] | undefined {
    const log = this.#logs.get(request.runId);
    return log?.attempt === request.attempt ? log.read(request) : undefined;
  }

  /** Starts the expiry of an ended attempt's log. */
  finish(log: AttemptEventLog): void {
    if (this.keepsFinished)
      this.#finished.set(
        log,
        this.#timers.after(replayRetentionMs, () => this.remove(log)),
      );
    else this.remove(log);
    if (this.#finished.size > maxFinishedLogs) this.remove(this.#finished.keys().next().value!);
  }

  remove(log: AttemptEventLog): void {
    this.#finished.get(log)?.();
    this.#finished.delete(log);
    this.#logs.delete(log.runId);
    log.shrinkTo(0);
  }

  close(): void {
    this.keepsFinished = false;
    for (const log of this.#finished.keys()) this.remove(log);
  }

  /** Frees the logs of ended attempts first, and then the oldest events of runs that exceed an equal share. */
  #enforceLimits(grown: AttemptEventLog): void {
    if (grown.bytes > maxRunReplayBytes) grown.shrinkTo(maxRunReplayBytes * keptFraction);
    if (this.#bytes <= maxWorkerReplayBytes) return;
    const targetBytes = maxWorkerReplayBytes * keptFraction;
    for (const log of this.#finished.keys()) if (this.#bytes > targetBytes) this.remove(log);
    for (const log of this.#logs.values()) if (this.#bytes > targetBytes) log.shrinkTo(targetBytes / this.#logs.size);
  }
}
