/** Periodically samples CPU, memory, event loop delay, circuit breaker, Raft and queue depth metrics. */
import process from "node:process";
import type { PeerStatus } from "../../../src/cluster/peer/admin-api-types.ts";
import { type BreakerState, defaultBreakers } from "../../../src/engine/policy/circuit-breaker.ts";
import type { Ports } from "../../../src/ports.ts";
import { readQueueDepths } from "../../../src/run/store/queue-depth-reports.ts";
import { metricNames } from "../../../src/run/telemetry/metrics/metric-definitions.ts";
import type { Metrics } from "../../../src/run/telemetry/metrics/metrics-interface.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { IdlePollingThrottle } from "../../../src/util/idle-polling-throttle.ts";
import { Poller } from "../../../src/util/poller.ts";

const breakerStates: readonly BreakerState[] = ["closed", "open", "half-open"];
const raftRoles: readonly RaftMetrics["role"][] = ["leader", "follower", "candidate", "pre-candidate"];
const delayIntervalMs = 500;
/**
 * The gauge reports the maximum of this many samples. Scrapes are 15 s or more apart, and a blocked loop cannot serve
 * one.
 */
const delayWindowSize = 30;
/** Frequent enough for autoscalers, which poll every 15 s or more. */
const depthIntervalMs = 5_000;

/** The part of a peer's Raft status that is exported as metrics. */
export type RaftMetrics = Pick<PeerStatus, "role" | "term" | "commit" | "applied">;

export class MetricsSampler {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #metrics: Metrics;
  readonly #delaysMs: number[] = [];
  readonly #depthThrottle: IdlePollingThrottle;
  readonly #depthPoller: Poller;
  #queueDepth = 0;
  #cpu: ReturnType<typeof process.cpuUsage> = { user: 0, system: 0 };
  #cancelDelay: (() => void) | undefined;
  #closed = false;
  /** Set once this worker is a peer. */
  raft: () => RaftMetrics | undefined = () => undefined;

  constructor(saver: Saver, ports: Ports, metrics: Metrics, isIdle: () => boolean = () => false) {
    this.#saver = saver;
    this.#ports = ports;
    this.#metrics = metrics;
    this.#depthThrottle = new IdlePollingThrottle(ports.clock, () => !isIdle() || this.#queueDepth > 0);
    this.#depthPoller = new Poller({
      ports,
      intervalMs: depthIntervalMs,
      subject: "queue depth",
      poll: () => this.#sampleQueueDepth(),
    });
  }

  /** Call on each scrape. An idle worker that is not scraped reads the queue depth less often. */
  keepFresh(): void {
    this.#depthThrottle.wake();
  }

  start(): void {
    this.#scheduleSample();
    this.#depthPoller.start();
  }

  close(): void {
    this.#closed = true;
    this.#cancelDelay?.();
    void this.#depthPoller.close();
  }

  #scheduleSample(): void {
    if (this.#closed) return;
    const { clock, timers } = this.#ports;
    const plannedMs = clock.monotonicMs() + delayIntervalMs;
    this.#cancelDelay = timers.after(delayIntervalMs, () => {
      this.#delaysMs.push(Math.max(0, clock.monotonicMs() - plannedMs));
      if (this.#delaysMs.length > delayWindowSize) this.#delaysMs.shift();
      this.#metrics.gauge(metricNames.eventLoopDelaySeconds, Math.max(...this.#delaysMs) / 1000);
      this.#sampleUsage();
      this.#sampleBreakers();
      this.#sampleRaft();
      this.#scheduleSample();
    });
  }

  #sampleUsage(): void {
    const cpu = process.cpuUsage();
    const usedUs = cpu.user + cpu.system - this.#cpu.user - this.#cpu.system;
    this.#cpu = cpu;
    this.#metrics.add(metricNames.cpuSeconds, Math.max(0, usedUs) / 1_000_000);
    this.#metrics.gauge(metricNames.memoryBytes, process.memoryUsage().rss);
  }

  #sampleBreakers(): void {
    const all = defaultBreakers.states();
    for (const state of breakerStates) {
      this.#metrics.gauge(metricNames.breakers, all.filter((breaker) => breaker.state === state).length, { state });
    }
  }

  #sampleRaft(): void {
    const status = this.raft();
    if (!status) return;
    for (const role of raftRoles) this.#metrics.gauge(metricNames.raftRole, role === status.role ? 1 : 0, { role });
    this.#metrics.gauge(metricNames.raftTerm, status.term);
    this.#metrics.gauge(metricNames.raftCommitLag, Math.max(0, status.commit - status.applied));
  }

  async #sampleQueueDepth(): Promise<undefined> {
    try {
      if (this.#depthThrottle.shouldRead()) {
        this.#queueDepth = (await readQueueDepths(this.#saver)).reduce((sum, { waiting }) => sum + waiting, 0);
        this.#metrics.gauge(metricNames.queueDepth, this.#queueDepth);
        // This refreshes the clock skew of a worker that gets no runs.
        await this.#ports.clock.sync?.();
      }
    } catch {
      // Keep the last value: a false 0 would trigger a scale-in, and readiness already reports the outage.
    }
  }
}
