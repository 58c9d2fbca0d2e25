import type { Clock } from "../../ports.ts";
import type { ActivitySample } from "../../run/api/runs-api.ts";
import type { RunStatus } from "../../run/run-record.ts";
import type { Mutable } from "../../util/mutable-type.ts";

const intervalMs = 5_000;
const maxSamples = 60;

/** A coordinator's throughput and queue depth in the last five minutes. It samples when a run ends and when it is read. */
export class ThroughputHistory {
  readonly #clock: Clock;
  readonly #samples: Mutable<ActivitySample>[] = [];
  readonly #readQueueDepth: () => number;
  #queueDepth = 0;

  constructor(clock: Clock, readQueueDepth: () => number) {
    this.#clock = clock;
    this.#readQueueDepth = readQueueDepth;
  }

  recordEnd(status: RunStatus): void {
    const sample = this.#currentSample();
    sample.ended++;
    if (status === "failed" || status === "dead") sample.failed++;
  }

  read(): ActivitySample[] {
    this.#currentSample();
    return this.#samples.map((sample) => ({ ...sample }));
  }

  /** Returns the current interval's sample, after adding empty samples for the intervals in which nothing happened. */
  #currentSample(): Mutable<ActivitySample> {
    const samples = this.#samples;
    const currentMs = Math.floor(this.#clock.wallMs() / intervalMs) * intervalMs;
    const lastMs = Math.max(samples.at(-1)?.startMs ?? -Infinity, currentMs - maxSamples * intervalMs);
    for (let startMs = lastMs + intervalMs; startMs <= currentMs; startMs += intervalMs) {
      if (samples.push({ startMs, ended: 0, failed: 0, queueDepth: this.#queueDepth }) > maxSamples) samples.shift();
    }
    const sample = samples.at(-1)!;
    this.#queueDepth = this.#readQueueDepth();
    sample.queueDepth = Math.max(sample.queueDepth, this.#queueDepth);
    return sample;
  }
}
