/** Periodically samples a worker's process, Raft and queue metrics. */
import type { PeerStatus } from "../../../src/cluster/peer/admin-api-types.ts";
import { countStartableRuns } from "../../../src/cluster/placement/count-startable-runs.ts";
import type { Ports } from "../../../src/ports.ts";
import { readQueueDepths } from "../../../src/run/store/queue-depth-reports.ts";
import { metricNames } from "../../../src/run/telemetry/metrics/metric-definitions.ts";
import type { Metrics } from "../../../src/run/telemetry/metrics/metrics-interface.ts";
import type { WorkerInfo } from "../../../src/run/worker-protocol-types.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { IdlePollingThrottle } from "../../../src/util/concurrency/idle-polling-throttle.ts";
import { Poller } from "../../../src/util/concurrency/poller.ts";
import { ProcessMetricsSampler } from "./process-metrics-sampler.ts";
import { StoreFailureReporter } from "./store-failure-reporter.ts";

const raftRoles: readonly RaftMetrics["role"][] = ["leader", "follower", "candidate", "pre-candidate"];
const raftIntervalMs = 500;
/** Frequent enough for autoscalers, which poll every 15 s or more. */
const depthIntervalMs = 5_000;

/** The part of a peer's Raft status that is exported as metrics. */
export type RaftMetrics = Pick<PeerStatus, "role" | "term" | "commit" | "applied">;

export class MetricsSampler {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #metrics: Metrics;
  readonly #process: ProcessMetricsSampler;
  readonly #failures: StoreFailureReporter;
  readonly #depthThrottle: IdlePollingThrottle;
  readonly #depthPoller: Poller;
  #queueDepth = 0;
  #cancelRaftSample: (() => void) | undefined;
  #closed = false;
  /** Set once this worker is a peer. */
  raft: () => RaftMetrics | undefined = () => undefined;
  /** Describes this worker, or returns undefined until it has reached its store. */
  worker: () => WorkerInfo | undefined = () => undefined;

  constructor(saver: Saver, ports: Ports, metrics: Metrics, isIdle: () => boolean = () => false) {
    this.#saver = saver;
    this.#ports = ports;
    this.#metrics = metrics;
    this.#process = new ProcessMetricsSampler(metrics);
    this.#failures = new StoreFailureReporter(metrics, ports);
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
    this.#process.start();
    this.#depthThrottle.wake();
  }

  start(): void {
    this.#process.start();
    this.#scheduleSample();
    this.#depthPoller.start();
  }

  close(): void {
    this.#closed = true;
    this.#process.close();
    this.#cancelRaftSample?.();
    void this.#depthPoller.close();
  }

  #scheduleSample(): void {
    if (this.#closed) return;
    this.#cancelRaftSample = this.#ports.timers.after(raftIntervalMs, () => {
      this.#sampleRaft();
      this.#scheduleSample();
    });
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
        const reports = await readQueueDepths(this.#saver);
        const worker = this.worker();
        if (worker) this.#metrics.gauge(metricNames.startableRuns, countStartableRuns(reports, worker));
        this.#queueDepth = reports.reduce((sum, { waiting }) => sum + waiting, 0);
        this.#metrics.gauge(metricNames.queueDepth, this.#queueDepth);
        // This refreshes the clock skew of a worker that gets no runs.
        await this.#ports.clock.sync?.();
      }
    } catch (thrown) {
      // The gauges keep their last values, because a false 0 would trigger a scale-in.
      if (!this.#closed) this.#failures.report("read", thrown);
    }
  }
}
