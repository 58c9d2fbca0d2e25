// @isolate It installs or reads process-wide telemetry.
/** Collects a cluster's spans and metrics with a real Prometheus server and an OTLP collector. */
import { expect, test } from "vitest";
import { metricDefinitions } from "../../../src/run/telemetry/metrics/metric-definitions.ts";
import { type CollectedSpan, OtlpCollector } from "../../support/telemetry/otlp-collector.ts";
import { lintMetrics, Prometheus } from "../../support/telemetry/prometheus.ts";
import { until } from "../../support/wait.ts";
import { Cluster } from "./support/cluster.ts";
import { traceHandoff } from "./support/trace-handoff.ts";

const traceId = "0af7651916cd43dd8448eb211c80319c";
const callerId = "b7ad6b7169203331";

test("traces a handed-off run under its caller's span and exposes worker metrics to Prometheus", async () => {
  await using collector = await OtlpCollector.start();
  await using cluster = await Cluster.open("sqlite");
  const headers = { traceparent: `00-${traceId}-${callerId}-01`, baggage: "tenant=acme" };
  const spans = await traceHandoff(cluster, collector, headers, async (workers) => {
    await using prometheus = await Prometheus.start(workers.map(({ metrics }) => metrics));
    const slots = async () => (await prometheus.query("agentmatic_slots")).size;
    const active = async () => (await prometheus.query("sum(agentmatic_active_runs)")).get("{}");
    const hasScraped = async () => (await slots()) === 2 && (await active()) === 1;
    await until(hasScraped, { what: "Prometheus to have both workers and the run", everyMs: 100 });
    const steps = "histogram_quantile(0.99, sum by (le) (agentmatic_step_seconds_bucket))";
    expect([...(await prometheus.query(steps)).values()][0]).toBeGreaterThan(0);
    for (const { metrics } of workers) {
      const text = await (await fetch(`http://${metrics}/metrics`)).text();
      expect(text).toContain("agentmatic_queue_depth 0\n");
      expect(lintMetrics(text)).toBe("");
    }
  });

  expect(new Set(spans.map((span) => span.traceId))).toEqual(new Set([traceId]));
  const ids = new Set(spans.map(({ spanId }) => spanId));
  const roots = spans.filter(({ parentSpanId }) => !ids.has(parentSpanId));
  expect(roots.map(({ name, parentSpanId }) => [name, parentSpanId])).toEqual([["agentmatic.run.admit", callerId]]);
  const named = (name: string) => spans.filter((span) => span.name === name).sort((a, b) => a.startMs - b.startMs);
  expect(named("agentmatic.cluster.dispatch")).toHaveLength(2);
  const runs = named("agentmatic.graph.run");
  const instanceOf = ({ resource }: CollectedSpan) => resource["service.instance.id"];
  expect(runs.map((run) => [instanceOf(run), run.attributes["agentmatic.status"], run.failed])).toEqual([
    ["worker-1", "queued", false],
    ["worker-2", "succeeded", false],
  ]);
  expect(
    named("agentmatic.node.execute").map((node) => [node.attributes["agentmatic.node"], instanceOf(node)]),
  ).toEqual([
    ["before", "worker-1"],
    ["long", "worker-1"],
    ["after", "worker-2"],
  ]);
  expect(named("agentmatic.checkpoint.write").length).toBeGreaterThan(3);
  for (const { name, attributes } of spans) expect(attributes["agentmatic.correlation.id"], name).toBeTruthy();
  // The workers and the coordinator also export their metrics over OTLP.
  const sent = ["slots", "runs", "step_seconds", "dispatch_seconds", "handoff_seconds", "handoffs"];
  for (const name of sent.map((suffix) => `agentmatic_${suffix}`)) expect(collector.metrics).toContain(name);
});

test("every metric passes promtool's checks", async () => {
  const { prometheusMetrics } = await import("../../../adapters/host/telemetry/prometheus-metrics.ts");
  const { metrics, render } = prometheusMetrics();
  for (const [name, { kind, labels }] of Object.entries(metricDefinitions)) {
    const labelValues = Object.fromEntries(labels.map((label) => [label, "x"]));
    if (kind === "counter") metrics.add(name as "agentmatic_runs_total", 1, labelValues);
    else if (kind === "gauge") metrics.gauge(name as "agentmatic_slots", 1, labelValues);
    else metrics.observe(name as "agentmatic_run_seconds", 1, labelValues);
  }
  expect(lintMetrics(await render())).toBe("");
  expect(lintMetrics("# TYPE bad_total gauge\nbad_total 1\n")).not.toBe("");
});
