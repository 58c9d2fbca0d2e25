import { expect, test } from "vitest";
import { type MetricName, metricDefinitions } from "../../../../src/run/telemetry/metrics/metric-definitions.ts";
import { PrometheusTextMetrics } from "../../../../src/run/telemetry/metrics/prometheus-text.ts";

test("renders every metric and label with a name that Prometheus accepts", () => {
  const metrics = new PrometheusTextMetrics();
  for (const [name, { labels }] of Object.entries(metricDefinitions))
    metrics.observe(name as MetricName, 5, Object.fromEntries(labels.map((label) => [label, "4.1"])));
  const text = metrics.render();
  const isValid = (line: string) => /^(# (HELP|TYPE) \w+ .+|\w+(\{(\w+="[^"]*",?)+\})? \d+)?$/.test(line);
  expect(text.split("\n").filter((line) => !isValid(line))).toEqual([]);
  expect(text).toMatch(/^gen_ai_client_inference_operation_input_tokens_sum\{.*gen_ai_request_model="4\.1".*\} 5$/m);
  expect(text).toMatch(/^gen_ai_client_inference_usage_input_tokens_total\{.*\} 5$/m);
});
