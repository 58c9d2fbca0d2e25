import { type MetricName, metricDefinitions } from "../../src/run/telemetry/metrics/metric-definitions.ts";
import { prometheusMetricName, prometheusName } from "../../src/run/telemetry/metrics/prometheus-text.ts";
import { code, page, table } from "./markdown.ts";

export function metricsPage(): string {
  const metrics = Object.entries(metricDefinitions).map(
    ([name, { labels, ...rest }]) =>
      [prometheusMetricName(name as MetricName), { ...rest, labels: labels.map(prometheusName) }] as const,
  );
  const rows = metrics.map(([name, { kind, labels, help }]) => [code(name), kind, labels.map(code).join(", "), help]);
  const histograms = metrics.flatMap(([name, { buckets }]) => (buckets ? [[code(name), buckets.join(", ")]] : []));
  return page(
    "Metrics",
    `A worker serves metrics in the Prometheus text format at \`/metrics\` on its \`--metrics\` address. See also
[Monitoring](../operations/monitoring.md).`,
    table(["Name", "Type", "Labels", "Description"], rows.sort()),
    "## Histogram buckets",
    table(["Name", "Upper bounds in seconds or tokens"], histograms.sort()),
  );
}
