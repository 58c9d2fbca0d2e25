/** Merges the Prometheus output of several processes (https://prometheus.io/docs/instrumenting/exposition_formats/). */
import { metricDefinitions } from "../../../src/run/telemetry/metrics/metric-definitions.ts";

interface Family {
  readonly head: string[];
  kind: string;
  readonly series: Map<string, number>;
}

/** Sums each series. Gauges of shared state, such as queue depth, take the maximum instead. */
export function mergeProcessMetrics(texts: readonly string[]): string {
  const families = new Map<string, Family>();
  for (const text of texts) for (const [name, family] of parse(text)) add(families, name, family);
  return print(families);
}

/** Keeps only counters and histograms. They must outlive a child process, or Prometheus would see a counter reset. */
export function withoutGauges(text: string): string {
  return print(new Map([...parse(text)].filter(([, { kind }]) => kind !== "gauge")));
}

function add(families: Map<string, Family>, name: string, { head, kind, series }: Family): void {
  const sum = families.get(name);
  if (!sum) {
    families.set(name, { head, kind, series: new Map(series) });
    return;
  }
  const { shared } = metricDefinitions[name as keyof typeof metricDefinitions] ?? {};
  for (const [key, value] of series) {
    const before = sum.series.get(key);
    sum.series.set(key, before === undefined ? value : shared ? Math.max(before, value) : before + value);
  }
}

function parse(text: string): Map<string, Family> {
  const families = new Map<string, Family>();
  let family: Family | undefined;
  for (const line of text.split("\n")) {
    const [, what, name = "", rest = ""] = /^# (HELP|TYPE) (\S+) ?(.*)$/.exec(line) ?? [];
    if (what) {
      family = families.get(name) ?? { head: [], kind: "", series: new Map() };
      families.set(name, family);
      family.head.push(line);
      if (what === "TYPE") family.kind = rest;
    } else if (line !== "" && !line.startsWith("#")) {
      const space = line.lastIndexOf(" ");
      family?.series.set(line.slice(0, space), Number(line.slice(space + 1)));
    }
  }
  return families;
}

function print(families: ReadonlyMap<string, Family>): string {
  const lines = [...families.values()].flatMap(({ head, series }) => [
    ...head,
    ...[...series].map(([key, value]) => `${key} ${value}`),
  ]);
  return lines.length === 0 ? "" : `${lines.join("\n")}\n`;
}
