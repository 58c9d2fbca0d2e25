import { describe, expect, it } from "vitest";
import { mergeProcessMetrics, withoutGauges } from "../../../../adapters/host/telemetry/merge-process-metrics.ts";
import { prometheusMetrics } from "../../../../adapters/host/telemetry/prometheus-metrics.ts";

/** Renders the metrics of one process. */
async function renderMetrics(active: number, depth: number, ended: number): Promise<string> {
  const { metrics, render } = prometheusMetrics();
  metrics.gauge("agentmatic_active_runs", active);
  metrics.gauge("agentmatic_queue_depth", depth);
  metrics.gauge("agentmatic_info", 1, { store: "memory" });
  metrics.add("agentmatic_runs_total", ended, { status: "succeeded" });
  for (let n = 0; n < ended; n++) metrics.observe("agentmatic_run_seconds", 0.02);
  return render();
}

const valueIn = (all: string, series: string) =>
  Number(
    all
      .split("\n")
      .find((line) => line.startsWith(`${series} `))
      ?.slice(series.length + 1),
  );

describe("the metrics of several processes", () => {
  it("are summed, except for gauges that describe the shared store", async () => {
    const sum = mergeProcessMetrics([await renderMetrics(2, 7, 10), await renderMetrics(3, 6, 5)]);
    expect(valueIn(sum, "agentmatic_active_runs")).toBe(5);
    expect(valueIn(sum, "agentmatic_queue_depth")).toBe(7);
    expect(valueIn(sum, 'agentmatic_info{store="memory"}')).toBe(1);
    expect(valueIn(sum, 'agentmatic_runs_total{status="succeeded"}')).toBe(15);
    expect(valueIn(sum, "agentmatic_run_seconds_count")).toBe(15);
    expect(valueIn(sum, 'agentmatic_run_seconds_bucket{le="0.01"}')).toBe(0);
    expect(valueIn(sum, 'agentmatic_run_seconds_bucket{le="+Inf"}')).toBe(15);
    expect(sum.match(/# TYPE agentmatic_runs_total counter/g)).toHaveLength(1);
  });

  it("are unchanged if only one process reports", async () => {
    const single = await renderMetrics(2, 7, 10);
    expect(mergeProcessMetrics([single])).toBe(single);
    expect(mergeProcessMetrics(["", single])).toBe(single);
  });

  it("keep the counters of an exited process, but not its gauges", async () => {
    const retained = withoutGauges(await renderMetrics(2, 7, 10));
    expect(retained).not.toContain("active_runs");
    expect(
      valueIn(
        mergeProcessMetrics([retained, await renderMetrics(1, 0, 1)]),
        'agentmatic_runs_total{status="succeeded"}',
      ),
    ).toBe(11);
  });
});
