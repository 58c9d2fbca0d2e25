// @isolate It installs or reads process-wide telemetry.
/** Queries in the alerts, dashboard and autoscalers must be valid PromQL over metrics that workers export. */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, it, test } from "vitest";
import {
  type MetricDefinition,
  type MetricName,
  metricDefinitions,
} from "../../../src/run/telemetry/metrics/metric-definitions.ts";
import { prometheusMetricName, prometheusName } from "../../../src/run/telemetry/metrics/prometheus-text.ts";
import { root } from "../../support/imports.ts";
import { requireProgram } from "../../support/tools.ts";
import { kustomize, parseYaml } from "./manifests.ts";
import { resampleSeries } from "./resample-series.ts";

interface Rules {
  readonly groups: readonly {
    readonly rules: readonly {
      readonly alert: string;
      readonly expr: string;
      readonly annotations: { readonly runbook: string };
    }[];
  }[];
}

interface RuleTests {
  readonly tests: readonly {
    readonly interval: string;
    readonly input_series: readonly { readonly series: string; readonly values: string }[];
  }[];
}

interface Dashboard {
  readonly templating: { readonly list: readonly { readonly name: string }[] };
  readonly panels: readonly {
    readonly id: number;
    readonly title: string;
    readonly targets: readonly { readonly expr: string }[];
  }[];
}

const readDeployFile = (...path: readonly string[]) => readFileSync(join(root, "deploy", ...path), "utf8");
const alerts = parseYaml<Rules>(readDeployFile("prometheus", "alerts.yaml"))[0]!.groups.flatMap(({ rules }) => rules);
const { panels, templating } = JSON.parse(readDeployFile("grafana", "dashboard.json")) as Dashboard;
const folder = mkdtempSync(join(tmpdir(), "agentmatic-rules-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

function promtool(...args: readonly string[]): { readonly status: number | null; readonly output: string } {
  const program = requireProgram("prometheus", "promtool");
  const { status, stdout, stderr } = spawnSync(program.path, args, { encoding: "utf8" });
  return { status, output: `${stdout}${stderr}` };
}

function toSeconds(duration: string): number {
  const [, hours = 0, minutes = 0, seconds = 0] = /^(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?$/.exec(duration)!;
  return 3_600 * Number(hours) + 60 * Number(minutes) + Number(seconds);
}

/** Lists the unknown metrics and labels in a query. */
function findUnknownNames(query: string): string[] {
  const known: Readonly<Record<string, MetricDefinition>> = Object.fromEntries(
    Object.entries(metricDefinitions).map(([name, definition]) => [
      prometheusMetricName(name as MetricName),
      definition,
    ]),
  );
  return [...query.matchAll(/\b(agentmatic_\w+|gen_ai_client_\w+)(?:\{([^}]*)\})?/g)].flatMap(
    ([, name = "", matchers = ""]) => {
      const histogram = known[name.replace(/_(bucket|sum|count)$/, "")];
      const definition = known[name] ?? (histogram?.kind === "histogram" ? histogram : undefined);
      if (!definition) return [`no worker exports ${name}`];
      // Prometheus adds the `instance` and `namespace` labels when it scrapes.
      const labels = [...definition.labels.map(prometheusName), "le", "instance", "namespace"];
      const named = [...matchers.matchAll(/(\w+)(?:=|!=|=~|!~)"/g)].map(([, label = ""]) => label);
      return named.filter((label) => !labels.includes(label)).map((label) => `${name} has no label ${label}`);
    },
  );
}

test("every alert has a passing promtool test", () => {
  const { status, output } = promtool("test", "rules", join(root, "deploy", "prometheus", "alerts.test.yaml"));
  expect(status, output).toBe(0);
  const tested = readDeployFile("prometheus", "alerts.test.yaml");
  expect(alerts.filter(({ alert }) => !tested.includes(`alertname="${alert}"`))).toEqual([]);
});

test.each([15, 60])("every alert passes its test at a scrape interval of %i s", (scrapeSeconds) => {
  const [original] = parseYaml<RuleTests>(readDeployFile("prometheus", "alerts.test.yaml"));
  const tests = original!.tests.map(({ interval, input_series, ...expectations }) => ({
    ...expectations,
    interval: `${scrapeSeconds}s`,
    input_series: input_series.map(({ series, values }) => ({
      series,
      values: resampleSeries(values, toSeconds(interval), scrapeSeconds),
    })),
  }));
  const path = join(folder, `alerts-${scrapeSeconds}.test.yaml`);
  const rules = join(root, "deploy", "prometheus", "alerts.yaml");
  // Rules are also evaluated between scrapes, where a range holds the fewest samples.
  writeFileSync(path, JSON.stringify({ rule_files: [rules], evaluation_interval: "15s", tests }));
  const { status, output } = promtool("test", "rules", path);
  expect(status, output).toBe(0);
});

test("every range of an alert holds two samples a minute apart, even if a scrape is late", () => {
  const ranges = alerts.flatMap(({ expr }) => expr.match(/(?<=\[)\d\w+(?=\])/g) ?? []);
  expect(ranges.filter((range) => toSeconds(range) <= 120)).toEqual([]);
});

test("every alert links to its own section of the guide", () => {
  const path = "docs/operations/monitoring.md";
  const sections = [...readFileSync(join(root, path), "utf8").matchAll(/^### (\w+)$/gm)].map(([, name = ""]) => name);
  expect(sections).toEqual(alerts.map(({ alert }) => alert));
  expect(alerts.map(({ annotations }) => annotations.runbook)).toEqual(
    sections.map((name) => `${path}#${name.toLowerCase()}`),
  );
});

test("the dashboard's queries are valid PromQL", () => {
  const queries = panels.flatMap(({ targets }) => targets.map(({ expr }) => expr.replaceAll("$__rate_interval", "1m")));
  const rules = queries.map((expr, index) => ({ record: `query:${index}`, expr }));
  // JSON is valid YAML.
  writeFileSync(join(folder, "queries.yaml"), JSON.stringify({ groups: [{ name: "dashboard", rules }] }));
  const { status, output } = promtool("check", "rules", join(folder, "queries.yaml"));
  expect(status, output).toBe(0);
  expect(new Set(panels.map(({ id }) => id)).size).toBe(panels.length);
});

test("every dashboard query filters by the selected namespaces", () => {
  const metrics = panels.flatMap(({ targets }) =>
    targets.flatMap(({ expr }) => expr.match(/\bagentmatic_\w+(\{[^}]*\})?/g) ?? []),
  );
  expect(metrics.filter((metric) => !metric.includes('namespace=~"$namespace"'))).toEqual([]);
  expect(templating.list.map(({ name }) => name)).toEqual(["datasource", "namespace"]);
});

test("the autoscaler's query counts the whole pool while only one of its workers has been upgraded from 0.4", () => {
  const expr = /query: (.*)/.exec(readDeployFile("kubernetes", "components", "keda", "scaled-object.yaml"))![1];
  const released = { queue_depth: 50, active_runs: 16, slots: 16 };
  const series = [released, released, { ...released, startable_runs: 30 }].flatMap((gauges, instance) =>
    Object.entries(gauges).map(([name, value]) => ({
      series: `agentmatic_${name}{namespace="default",instance="${instance}"}`,
      values: String(value),
    })),
  );
  const check = { expr, eval_time: "0m", exp_samples: [{ labels: "{}", value: 30 + 3 * 16 }] };
  const tests = [{ interval: "1m", input_series: series, promql_expr_test: [check] }];
  writeFileSync(join(folder, "upgrade.yaml"), JSON.stringify({ tests }));
  const { status, output } = promtool("test", "rules", join(folder, "upgrade.yaml"));
  expect(status, output).toBe(0);
});

describe("metric names", () => {
  const keda = kustomize("overlays/workers-keda").find(({ kind }) => kind === "ScaledObject")!;
  it.each([
    ["alerts", alerts.map(({ expr }) => expr)],
    ["the dashboard", panels.flatMap(({ targets }) => targets.map(({ expr }) => expr))],
    [
      "prometheus-adapter's rule",
      [readDeployFile("kubernetes", "components", "hpa", "prometheus-adapter.yaml").replace(/ as: .*/, "")],
    ],
    [
      "KEDA's trigger",
      [(keda.spec.triggers as readonly { readonly metadata: { readonly query: string } }[])[0]!.metadata.query],
    ],
  ])("%s: only metrics and labels that workers export", (_what, queries) => {
    expect(queries.join()).toContain("agentmatic_active_runs");
    expect(queries.flatMap(findUnknownNames)).toEqual([]);
  });

  it("the check detects unknown metrics and labels", () => {
    expect(findUnknownNames('sum(agentmatic_jobs_total{status="x"})')).toEqual([
      "no worker exports agentmatic_jobs_total",
    ]);
    expect(findUnknownNames('agentmatic_slots{color="x"}')).toEqual(["agentmatic_slots has no label color"]);
  });
});
