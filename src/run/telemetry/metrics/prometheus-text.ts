/** A dependency-free Prometheus text exporter for edge runtimes, where bundle size affects cold starts. */

import { type MetricName, metricDefinitions } from "./metric-definitions.ts";
import type { Labels, Metrics } from "./metrics-interface.ts";

interface Series {
  value: number;
  /** For a histogram, the number of observations. `upTo` holds the cumulative bucket counts. */
  count: number;
  readonly upTo: number[];
}

export class PrometheusTextMetrics implements Metrics {
  readonly #metrics: Map<MetricName, Map<string, Series>> = new Map();

  add(name: MetricName, by: number, labels: Labels = {}): void {
    this.#series(name, labels).value += by;
  }

  gauge(name: MetricName, value: number, labels: Labels = {}): void {
    this.#series(name, labels).value = value;
  }

  observe(name: MetricName, value: number, labels: Labels = {}): void {
    const series = this.#series(name, labels);
    series.value += value;
    series.count++;
    boundsOf(name).forEach((bound, index) => {
      if (value <= bound) series.upTo[index] = (series.upTo[index] ?? 0) + 1;
    });
  }

  /** Renders all metrics in the text format: https://prometheus.io/docs/instrumenting/exposition_formats/ */
  render(): string {
    const lines: string[] = [];
    for (const [metric, all] of this.#metrics) {
      const { kind, help } = metricDefinitions[metric];
      const name = prometheusMetricName(metric);
      lines.push(`# HELP ${name} ${help}`, `# TYPE ${name} ${kind}`);
      for (const [labels, series] of all) {
        if (kind === "histogram") lines.push(...histogram(metric, labels, series));
        else lines.push(`${name}${braced(labels)} ${series.value}`);
      }
    }
    return `${lines.join("\n")}\n`;
  }

  #series(name: MetricName, labels: Labels): Series {
    const all = this.#metrics.get(name) ?? new Map<string, Series>();
    this.#metrics.set(name, all);
    const known = metricDefinitions[name].labels.filter((label) => labels[label] !== undefined);
    const key = known.map((label) => `${prometheusName(label)}=${JSON.stringify(labels[label])}`).join();
    const series = all.get(key) ?? { value: 0, count: 0, upTo: [] };
    all.set(key, series);
    return series;
  }
}

/** Some metrics and labels have OpenTelemetry's dotted names. One dot would make Prometheus reject the whole scrape. */
export function prometheusName(name: string): string {
  return name.replaceAll(".", "_");
}

/** Like OpenTelemetry's own exporter, this gives every counter the suffix `_total`. */
export function prometheusMetricName(name: MetricName): string {
  const isUnsuffixed = metricDefinitions[name].kind === "counter" && !name.endsWith("_total");
  return prometheusName(isUnsuffixed ? `${name}_total` : name);
}

function boundsOf(name: MetricName): readonly number[] {
  return metricDefinitions[name].buckets ?? [];
}

function* histogram(metric: MetricName, labels: string, { value, count, upTo }: Series): Generator<string> {
  const name = prometheusMetricName(metric);
  const before = labels === "" ? "" : `${labels},`;
  for (const [index, bound] of boundsOf(metric).entries()) {
    yield `${name}_bucket{${before}le="${bound}"} ${upTo[index] ?? 0}`;
  }
  yield `${name}_bucket{${before}le="+Inf"} ${count}`;
  yield `${name}_sum${braced(labels)} ${value}`;
  yield `${name}_count${braced(labels)} ${count}`;
}

function braced(labels: string): string {
  return labels === "" ? "" : `{${labels}}`;
}
