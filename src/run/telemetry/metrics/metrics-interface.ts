/** The metrics interface that the core reports to. */
import type { MetricName } from "./metric-definitions.ts";

/** Label values by name. Labels that the metric's definition does not list are dropped. */
export type Labels = Readonly<Record<string, string>>;

/** Records metrics. Implementations must never throw or block, so that they cannot disrupt a run. */
export interface Metrics {
  /** Increments a counter. `by` must not be negative. */
  add(name: MetricName, by: number, labels?: Labels): void;
  /** Sets a gauge. */
  gauge(name: MetricName, value: number, labels?: Labels): void;
  /** Adds a value to a histogram; times are in seconds. */
  observe(name: MetricName, value: number, labels?: Labels): void;
}

export const noMetrics: Metrics = { add() {}, gauge() {}, observe() {} };

// Stored on globalThis so that two copies of this package in one process share the recorder. A recorder knows only its own
// metrics, so the key changes with their names.
const key = Symbol.for("agentmatic.metrics.v2");
const globals = globalThis as { [key]?: Metrics };

/** Sets the metrics recorder for the coordinators in this process. */
export function installMetrics(metrics: Metrics): void {
  globals[key] = metrics;
}

/** Returns the installed recorder, or `noMetrics`, for callers that skip work without one. */
export function currentMetrics(): Metrics {
  return globals[key] ?? noMetrics;
}

/** Forwards each measurement to the currently installed recorder, if any. */
export const installedMetrics: Metrics = {
  add: (name, by, labels) => globals[key]?.add(name, by, labels),
  gauge: (name, value, labels) => globals[key]?.gauge(name, value, labels),
  observe: (name, value, labels) => globals[key]?.observe(name, value, labels),
};
