/** Wraps a saver to record commit latency. */

import type { Clock } from "../../../src/ports.ts";
import { metricNames } from "../../../src/run/telemetry/metrics/metric-definitions.ts";
import type { Metrics } from "../../../src/run/telemetry/metrics/metrics-interface.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";

export function withCommitMetrics(saver: Saver, metrics: Metrics, clock: Clock): Saver {
  return overrideMethods<Saver>(saver, {
    commit: async (batch) => {
      const startMs = clock.monotonicMs();
      try {
        return await saver.commit(batch);
      } finally {
        const seconds = (clock.monotonicMs() - startMs) / 1000;
        metrics.observe(metricNames.checkpointWriteSeconds, seconds, { store: saver.kind });
      }
    },
  });
}
