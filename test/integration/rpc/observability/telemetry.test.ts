// @isolate It installs or reads process-wide telemetry.

import { createServer } from "node:http";
import { context, propagation, ROOT_CONTEXT, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import {
  AlwaysOnSampler,
  BatchSpanProcessor,
  InMemorySpanExporter,
  SimpleSpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace";
import { afterEach, describe, expect, it } from "vitest";
import { prometheusMetrics } from "../../../../adapters/host/telemetry/prometheus-metrics.ts";
import {
  createTelemetry,
  describeTracedProcess,
  startTelemetry,
} from "../../../../adapters/host/telemetry/telemetry.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import type { Ports } from "../../../../src/ports.ts";
import { buildRunSpec, type SpecFields } from "../../../../src/run/request/build-run-spec.ts";
import { sanitizeTraceContext } from "../../../../src/run/request/trace-context.ts";
import type { TraceContext } from "../../../../src/run/run-record.ts";
import {
  type MetricName,
  metricDefinitions,
  metricNames,
} from "../../../../src/run/telemetry/metrics/metric-definitions.ts";
import { installMetrics, noMetrics } from "../../../../src/run/telemetry/metrics/metrics-interface.ts";
import { prometheusMetricName, prometheusName } from "../../../../src/run/telemetry/metrics/prometheus-text.ts";
import { otelSpans } from "../../../../src/run/telemetry/tracing/otel-spans.ts";
import { installSpans, noSpans } from "../../../../src/run/telemetry/tracing/tracing-interface.ts";
import {
  extractSpanContext,
  formatBaggage,
  injectSpanContext,
  remoteContext,
} from "../../../../src/run/telemetry/tracing/w3c-trace-context.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { restoreEnvironment } from "../../../support/runner/environment.ts";

const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

afterEach(() => trace.disable());

describe("Prometheus text", () => {
  it("includes every recorded metric with only its declared labels", async () => {
    const { metrics, render } = prometheusMetrics();
    for (const [name, { kind, labels }] of Object.entries(metricDefinitions)) {
      const given = Object.fromEntries([...labels, "thread_id"].map((label) => [label, "x"]));
      if (kind === "counter") metrics.add(name as "agentmatic_runs_total", 2, given);
      else if (kind === "gauge") metrics.gauge(name as "agentmatic_slots", 2, given);
      else metrics.observe(name as "agentmatic_run_seconds", 2, given);
    }
    const text = await render();
    for (const [otelName, { kind, help, labels: otelLabels }] of Object.entries(metricDefinitions)) {
      const [name, labels] = [prometheusMetricName(otelName as MetricName), otelLabels.map(prometheusName)];
      expect(text).toContain(`# HELP ${name} ${help}\n# TYPE ${name} ${kind}\n`);
      const series = labels.length === 0 ? "" : `{${labels.map((label) => `${label}="x"`).join(",")}}`;
      expect(text).toContain(kind === "histogram" ? `${name}_sum${series} 2\n` : `${name}${series} 2\n`);
    }
    expect(text).not.toContain("thread_id");
    expect(text).not.toMatch(/NaN|undefined/);
  });

  it("limits the number of series per metric", async () => {
    const { metrics, render } = prometheusMetrics();
    for (let n = 0; n < 5_000; n++) metrics.add(metricNames.handoffs, 1, { reason: `reason ${n}` });
    const series = (await render()).split("\n").filter((line) => line.startsWith("agentmatic_handoffs_total{"));
    expect(series.length).toBeLessThanOrEqual(201);
  });

  it("sums counters and keeps a gauge's last value", async () => {
    const { metrics, render } = prometheusMetrics();
    for (const n of [1, 2, 3]) {
      metrics.add(metricNames.runs, n, { status: "failed" });
      metrics.gauge(metricNames.activeRuns, n);
    }
    const text = await render();
    expect(text).toContain('agentmatic_runs_total{status="failed"} 6\n');
    expect(text).toContain("agentmatic_active_runs 3\n");
  });
});

describe("trace contexts", () => {
  it("round-trip unchanged", () => {
    const span = extractSpanContext({ traceparent, tracestate: "a=1,b=2" });
    expect(span).toMatchObject({ traceId: "0af7651916cd43dd8448eb211c80319c", traceFlags: 1, isRemote: true });
    expect(injectSpanContext(span!, "user=1")).toEqual({ traceparent, tracestate: "a=1,b=2", baggage: "user=1" });
    // Later traceparent versions may append fields, which are dropped.
    expect(extractSpanContext({ traceparent: `cc${traceparent.slice(2)}-more` })?.spanId).toBe("b7ad6b7169203331");
  });

  it("stay valid with unknown flags, and with baggage that ends in half a character", () => {
    const span = { ...extractSpanContext({ traceparent })!, traceFlags: 0xf1 };
    expect(injectSpanContext(span)).toEqual({ traceparent });
    const baggage = propagation.createBaggage({ name: { value: "Zoë \ud83d" } });
    const header = formatBaggage(propagation.setBaggage(ROOT_CONTEXT, baggage))!;
    const restored = propagation.getBaggage(remoteContext({ traceparent, baggage: header }, ROOT_CONTEXT));
    expect(restored?.getEntry("name")?.value).toBe("Zoë \ufffd");
  });

  it.each([
    ["an unknown version", `ff${traceparent.slice(2)}`],
    ["extra fields in version 0", `${traceparent}-more`],
    ["no trace id", `00-${"0".repeat(32)}-b7ad6b7169203331-01`],
    ["no span id", `00-0af7651916cd43dd8448eb211c80319c-${"0".repeat(16)}-01`],
    ["capital letters", traceparent.toUpperCase()],
    ["nothing", ""],
  ])("with %s are ignored", (_name, text) => {
    expect(extractSpanContext({ traceparent: text })).toBeUndefined();
    expect(sanitizeTraceContext({ traceparent: text })).toBeUndefined();
  });

  it("are stored with a run only within the W3C size limits", () => {
    const [tracestate, baggage] = ["a=1", "user=1"];
    expect(sanitizeTraceContext({ traceparent, tracestate, baggage })).toEqual({ traceparent, tracestate, baggage });
    const long = "x".repeat(100_000);
    expect(sanitizeTraceContext({ traceparent, tracestate: `a=${long}`, baggage: `a=${long}` })).toEqual({
      traceparent,
    });
    expect(sanitizeTraceContext({ traceparent: `cc${traceparent.slice(2)}-${long}` })?.traceparent).toHaveLength(55);
    const ports = { clock: { wallMs: () => 0 }, ids: { next: () => "r" } } as unknown as Ports;
    const fields = {
      threadId: "t",
      graph: { name: "g", version: "1" },
      kind: "input",
      input: new Uint8Array(),
    } as const;
    const traceOfRun = (trace: TraceContext) =>
      buildRunSpec({ ...fields, context: { trace } } as SpecFields, ports).trace;
    expect(traceOfRun({ traceparent: `00-${long}-00` })).toBeUndefined();
    expect(traceOfRun({ traceparent, baggage: long })).toEqual({ traceparent });
  });

  it("tolerate a lone surrogate in the caller's baggage", () => {
    context.setGlobalContextManager(new AsyncLocalStorageContextManager());
    const broken = propagation.createBaggage({ user: { value: "a\ud800" } });
    try {
      const start = () => otelSpans().start("agentmatic.graph.run", {});
      expect(() => context.with(propagation.setBaggage(ROOT_CONTEXT, broken), start)).not.toThrow();
    } finally {
      context.disable();
    }
  });
});

describe("spans", () => {
  function recordSpans() {
    const exporter = new InMemorySpanExporter();
    const spanProcessors = [new SimpleSpanProcessor({ exporter })];
    const provider = new TracerProvider({ sampler: new AlwaysOnSampler(), spanProcessors });
    return { spans: otelSpans(undefined, provider.getTracer("test")), exporter };
  }

  it("continue the caller's trace and propagate it to child spans", () => {
    const { spans, exporter } = recordSpans();
    const attributes = { "agentmatic.graph": "g", "agentmatic.thread.id": "t" };
    const span = spans.start("agentmatic.graph.run", attributes, { traceparent, baggage: "user=1" });
    expect(span.trace?.traceparent).toMatch(
      /^00-0af7651916cd43dd8448eb211c80319c-(?!b7ad6b7169203331)[0-9a-f]{16}-01$/,
    );
    expect(span.trace?.baggage).toBe("user=1");
    const child = spans.start("agentmatic.node.execute", {}, span.trace);
    child.end();
    span.end();
    const [inner, outer] = exporter.getFinishedSpans();
    expect(inner?.parentSpanContext?.spanId).toBe(outer?.spanContext().spanId);
    expect(outer?.parentSpanContext?.spanId).toBe("b7ad6b7169203331");
    expect(outer?.attributes).toMatchObject({
      ...attributes,
      "gen_ai.agent.name": "g",
      "gen_ai.conversation.id": "t",
    });
  });

  it("carry an error's code and never its message", () => {
    const { spans, exporter } = recordSpans();
    const span = spans.start("agentmatic.node.execute", {});
    span.fail(new AgentmaticError("NodeFailed", "the customer is called Ada", { cause: new Error("Ada") }));
    span.end();
    const text = JSON.stringify(
      exporter.getFinishedSpans().map(({ attributes, status, events }) => ({ attributes, status, events })),
    );
    expect(text).toContain("NodeFailed");
    expect(text).not.toContain("Ada");
  });

  it("without an SDK propagate the caller's trace but start none", () => {
    const spans = otelSpans();
    expect(spans.start("agentmatic.graph.run", {}, { traceparent }).trace).toEqual({ traceparent });
    expect(spans.start("agentmatic.graph.run", {}).trace).toBeUndefined();
  });
});

describe("export", () => {
  it("sends spans only if the environment configures a collector", async () => {
    const requests: { url: string | undefined; body: string }[] = [];
    const collector = createServer((request, response) => {
      let body = "";
      request.on("data", (chunk) => {
        body += chunk;
      });
      request.on("end", () => {
        requests.push({ url: request.url, body });
        response.end("{}");
      });
    });
    await new Promise<void>((done) => collector.listen(0, "127.0.0.1", done));
    const address = collector.address();
    const url = `http://127.0.0.1:${typeof address === "object" ? address?.port : 0}`;
    const worker = { "service.name": "agentmatic-worker", "cloud.region": "eu-west-1" };
    const send = async (env: Record<string, string>, instance: Record<string, string> = worker) => {
      const before = { ...process.env };
      // The exporter reads process.env directly.
      Object.assign(process.env, env);
      const telemetry = await createTelemetry({ env, instance });
      telemetry.spans.start("agentmatic.graph.run", { "agentmatic.graph": "mail" }).end();
      await telemetry.close();
      trace.disable();
      restoreEnvironment(before);
    };
    try {
      await send({});
      await send({ OTEL_EXPORTER_OTLP_ENDPOINT: url, OTEL_SDK_DISABLED: "true" });
      expect(requests).toEqual([]);
      await send({ OTEL_EXPORTER_OTLP_ENDPOINT: url, OTEL_METRICS_EXPORTER: "none" });
      expect(requests.map((request) => request.url)).toEqual(["/v1/traces"]);
      for (const part of ["agentmatic.graph.run", "agentmatic-worker", "eu-west-1", "mail"]) {
        expect(requests[0]?.body).toContain(part);
      }
      await send({ OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: `${url}/own`, OTEL_SERVICE_NAME: "mine" });
      expect(requests[1]).toMatchObject({ url: "/own", body: expect.stringContaining("mine") });
      // A module that the worker loads calls `startTelemetry`, which knows nothing about the worker.
      describeTracedProcess(worker);
      await send({ OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: url }, {});
      expect(requests[2]?.body).toContain("agentmatic-worker");
    } finally {
      describeTracedProcess({});
      collector.closeAllConnections();
      collector.close();
    }
  });

  it.each([
    { OTEL_METRIC_EXPORT_INTERVAL: "0" },
    { OTEL_METRIC_EXPORT_INTERVAL: "1000", OTEL_METRIC_EXPORT_TIMEOUT: "5000" },
    { OTEL_METRIC_EXPORT_TIMEOUT: "0" },
    { OTEL_BSP_EXPORT_TIMEOUT: "0", OTEL_BSP_MAX_QUEUE_SIZE: "0", OTEL_BSP_MAX_EXPORT_BATCH_SIZE: "0" },
  ])("starts and closes with %o", async (variables) => {
    const env = { OTEL_EXPORTER_OTLP_ENDPOINT: `http://${refusingAddress}`, ...variables };
    const telemetry = await createTelemetry({ env, instance: {} });
    telemetry.spans.start("agentmatic.graph.run", {}).end();
    await telemetry.close();
  });

  it("exports the last spans of an earlier provider when it closes, and leaves that provider running", async () => {
    const exporter = new InMemorySpanExporter();
    const spanProcessors = [new BatchSpanProcessor({ exporter, scheduledDelayMillis: 3_600_000 })];
    trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors }));
    const env = { OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: `http://${refusingAddress}` };
    for (const count of [1, 2]) {
      const telemetry = await createTelemetry({ env, instance: {} });
      telemetry.spans.start("agentmatic.graph.run", {}).end();
      await telemetry.close();
      expect(exporter.getFinishedSpans()).toHaveLength(count);
    }
  });

  it("logs one warning for many failed batches", async () => {
    const lines: unknown[][] = [];
    const logger = { log: (...line: unknown[]) => void lines.push(line) };
    const before = { ...process.env };
    // Omitting the scheme is a common mistake.
    process.env.OTEL_EXPORTER_OTLP_ENDPOINT = "collector:4318";
    try {
      const telemetry = await createTelemetry({ env: process.env, instance: {}, logger });
      telemetry.metrics.add(metricNames.runs, 1, { status: "succeeded" });
      for (let n = 0; n < 1_500; n++) telemetry.spans.start("agentmatic.graph.run", {}).end();
      await expect(telemetry.close()).resolves.toBeUndefined();
    } finally {
      restoreEnvironment(before);
    }
    expect(lines).toEqual([["warn", expect.any(String), expect.objectContaining({ code: "ERR_INVALID_PROTOCOL" })]]);
  });

  it("can be started again after an invalid option", async () => {
    await expect(startTelemetry({ redact: ["a.**"] })).rejects.toThrow(invalidField("redact[0]"));
    await expect(startTelemetry()).resolves.toHaveProperty("render");
    installSpans(noSpans);
    installMetrics(noMetrics);
  });

  it("names an invalid environment variable", async () => {
    for (const [name, value] of [
      ["AGENTMATIC_TELEMETRY_CONTENT", "some"],
      ["AGENTMATIC_TELEMETRY_REDACT", "a, b[1]"],
    ] as const)
      await expect(createTelemetry({ env: { [name]: value }, instance: {} })).rejects.toThrow(name);
  });

  it("closes even if the collector is unreachable", async () => {
    process.env.OTEL_EXPORTER_OTLP_ENDPOINT = `http://${refusingAddress}`;
    try {
      const telemetry = await createTelemetry({ env: process.env, instance: {} });
      telemetry.spans.start("agentmatic.graph.run", {}).end();
      await expect(telemetry.close()).resolves.toBeUndefined();
    } finally {
      delete process.env.OTEL_EXPORTER_OTLP_ENDPOINT;
    }
  });
});
