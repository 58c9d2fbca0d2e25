/** Implements `Metrics` with OpenTelemetry's SDK. Public type declarations must not import this file: the SDK is bundled, not installed. */
import type { Attributes, Counter, Gauge, Histogram } from "@opentelemetry/api";
import { PrometheusSerializer } from "@opentelemetry/exporter-prometheus";
import { defaultResource, type Resource } from "@opentelemetry/resources";
import { MeterProvider, MetricReader } from "@opentelemetry/sdk-metrics";
import { type MetricName, metricDefinitions } from "../../../src/run/telemetry/metrics/metric-definitions.ts";
import type { Labels, Metrics } from "../../../src/run/telemetry/metrics/metrics-interface.ts";
import { scopeName } from "../../../src/run/telemetry/scope-name.ts";

/** Cardinality limit per metric. Further series are merged into one overflow series. */
export const maxSeries = 200;
/** The limit for metrics by graph, whose names come only from the code. */
const maxGraphSeries = 10_000;

class PullReader extends MetricReader {
  protected override async onShutdown(): Promise<void> {}
  protected override async onForceFlush(): Promise<void> {}
}

/** Creates the instruments and a Prometheus renderer. Additional readers receive the same metrics. */
export function prometheusMetrics(
  extraReaders: readonly MetricReader[] = [],
  resource: Resource = defaultResource(),
): { metrics: Metrics; render(): Promise<string> } {
  const reader = new PullReader({ cardinalitySelector: () => maxSeries });
  const views = Object.entries(metricDefinitions)
    .filter(([, { labels }]) => labels.includes("graph"))
    .map(([name]) => ({ instrumentName: name.replace(/_total$/, ""), aggregationCardinalityLimit: maxGraphSeries }));
  const meter = new MeterProvider({ readers: [reader, ...extraReaders], resource, views }).getMeter(scopeName);
  const instruments = new Map<MetricName, Counter | Gauge | Histogram>();
  for (const [name, { kind, help, buckets }] of Object.entries(metricDefinitions)) {
    const options = { description: help, ...(buckets ? { advice: { explicitBucketBoundaries: [...buckets] } } : {}) };
    const instrument =
      kind === "counter"
        ? // The serialiser appends the suffix itself.
          meter.createCounter(name.replace(/_total$/, ""), options)
        : kind === "gauge"
          ? meter.createGauge(name, options)
          : meter.createHistogram(name, options);
    instruments.set(name as MetricName, instrument);
  }
  const metrics: Metrics = {
    add: (name, by, labels) => (instruments.get(name) as Counter).add(by, declaredLabels(name, labels)),
    gauge: (name, value, labels) => (instruments.get(name) as Gauge).record(value, declaredLabels(name, labels)),
    observe: (name, value, labels) => (instruments.get(name) as Histogram).record(value, declaredLabels(name, labels)),
  };
  for (const [
    name,
    {
      labels: [label = ""],
      startsAtZero = [],
    },
  ] of Object.entries(metricDefinitions))
    for (const value of startsAtZero) metrics.add(name as MetricName, 0, { [label]: value });
  const serializer = new PrometheusSerializer("", false, undefined, true, true);
  return { metrics, render: async () => serializer.serialize((await reader.collect()).resourceMetrics) };
}

function declaredLabels(name: MetricName, labels: Labels = {}): Attributes {
  const declared: Attributes = {};
  for (const label of metricDefinitions[name].labels) if (labels[label] !== undefined) declared[label] = labels[label];
  return declared;
}
