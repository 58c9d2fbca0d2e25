/** Samples each declared graph's backlog, but only while something reads the metrics. */
import type { Ports } from "../../../src/ports.ts";
import { metricNames } from "../../../src/run/telemetry/metrics/metric-definitions.ts";
import type { Metrics } from "../../../src/run/telemetry/metrics/metrics-interface.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { readBacklog } from "../../../src/storage/search/read-backlog.ts";
import { Poller } from "../../../src/util/concurrency/poller.ts";

const minIntervalMs = 1_000;
/** The interval between samples is this multiple of a sample's duration, because every worker queries the same store. */
const pauseFactor = 50;
const maxPauseMs = 60_000;
/** How long a scrape waits for a sample. The wait is bounded so that scrapes succeed during a store outage. */
const maxWaitMs = 1_000;
const pushIntervalMs = 30_000;

export class BacklogSampler {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #metrics: Metrics;
  readonly #graphs: readonly string[];
  readonly #poller: Poller;
  #sampling: Promise<void> | undefined;
  #nextMs = Number.NEGATIVE_INFINITY;

  constructor(saver: Saver, ports: Ports, metrics: Metrics, graphs: readonly string[]) {
    this.#saver = saver;
    this.#ports = ports;
    this.#metrics = metrics;
    this.#graphs = graphs;
    const poll = () => this.refresh().then(() => undefined);
    this.#poller = new Poller({ ports, intervalMs: pushIntervalMs, subject: "the backlog", poll });
  }

  /** Samples periodically, for metrics that are pushed instead of scraped. */
  start(): void {
    this.#poller.start();
  }

  close(): void {
    void this.#poller.close();
  }

  /** Call before a scrape. It never rejects. */
  async refresh(): Promise<void> {
    if (this.#sampling || this.#ports.clock.monotonicMs() < this.#nextMs) return;
    const { promise: done, resolve } = Promise.withResolvers<void>();
    const cancel = this.#ports.timers.after(maxWaitMs, resolve);
    this.#sampling = this.#sample().finally(() => {
      this.#sampling = undefined;
      cancel();
      resolve();
    });
    await done;
  }

  async #sample(): Promise<void> {
    const { clock } = this.#ports;
    const [startMs, nowMs] = [clock.monotonicMs(), clock.wallMs()];
    // After a failure, the gauges keep their last values. The queue depth sampler already reports store errors.
    const backlog = await readBacklog(this.#saver, nowMs).catch(() => undefined);
    const pauseMs = backlog ? Math.min(maxPauseMs, (clock.monotonicMs() - startMs) * pauseFactor) : 0;
    this.#nextMs = startMs + Math.max(minIntervalMs, pauseMs);
    if (!backlog) return;
    for (const graph of this.#graphs) {
      const { count = 0, oldestMs = nowMs } = backlog.get(graph) ?? {};
      this.#metrics.gauge(metricNames.backlogRuns, count, { graph });
      this.#metrics.gauge(metricNames.backlogAgeSeconds, Math.max(0, nowMs - oldestMs) / 1_000, { graph });
    }
  }
}
