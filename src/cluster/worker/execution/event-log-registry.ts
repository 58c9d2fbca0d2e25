/** The event logs of a worker's attempts. They share a memory limit, and each outlives its attempt for a while. */
import type { Ports } from "../../../ports.ts";
import type { RunEvent } from "../../../run/events/run-event.ts";
import type { Dispatch, ReplayRequest } from "../../../run/worker-protocol-types.ts";
import { AttemptEventLog } from "./attempt-event-log.ts";

export const maxWorkerReplayBytes: number = 64 * 1024 * 1024;
/** About 130,000 tokens of a native agent. */
export const maxRunReplayBytes: number = 8 * 1024 * 1024;
/** Long enough for a client that was reconnecting when its answer ended. */
export const replayRetentionMs = 30_000;
/** Logs that expire within this time of each other are removed together. */
const expiryWindowMs = 1_000;
const maxFinishedLogs = 10_000;
/** Eviction frees a quarter of the limit, so that it does not run for every event. */
const keptFraction = 0.75;

export class EventLogRegistry {
  readonly #ports: Pick<Ports, "clock" | "timers">;
  readonly #logs: Map<string, AttemptEventLog> = new Map();
  /** The logs of ended attempts, oldest first, with the monotonic time of their expiry. */
  readonly #finished: Map<AttemptEventLog, number> = new Map();
  /** One timer serves all logs. Most are empty, and only show a late reader that it has missed nothing. */
  #cancelExpiry: (() => void) | undefined;
  #bytes = 0;
  /** True once a coordinator has connected. A worker that only serves single calls is never asked to replay. */
  keepsFinished = false;

  constructor(ports: Pick<Ports, "clock" | "timers">) {
    this.#ports = ports;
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
    if (this.keepsFinished) {
      this.#finished.set(log, this.#ports.clock.monotonicMs() + replayRetentionMs);
      this.#cancelExpiry ??= this.#ports.timers.after(replayRetentionMs, () => this.#expire());
    } else this.remove(log);
    if (this.#finished.size > maxFinishedLogs) this.remove(this.#finished.keys().next().value!);
  }

  remove(log: AttemptEventLog): void {
    this.#finished.delete(log);
    this.#logs.delete(log.runId);
    log.shrinkTo(0);
  }

  close(): void {
    this.keepsFinished = false;
    this.#cancelExpiry?.();
    this.#cancelExpiry = undefined;
    for (const log of this.#finished.keys()) this.remove(log);
  }

  #expire(): void {
    this.#cancelExpiry = undefined;
    for (const [log, expiresAtMs] of this.#finished) {
      const leftMs = expiresAtMs - this.#ports.clock.monotonicMs();
      if (leftMs < expiryWindowMs) this.remove(log);
      else {
        this.#cancelExpiry = this.#ports.timers.after(leftMs, () => this.#expire());
        return;
      }
    }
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
