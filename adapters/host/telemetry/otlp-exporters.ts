/**
 * Exports spans and metrics over OTLP/HTTP. The exporters read endpoint, header, certificate, compression and timeout
 * settings themselves. This module applies the remaining standard variables:
 * https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/
 */
import { OTLPMetricExporter as JsonMetricExporter } from "@opentelemetry/exporter-metrics-otlp-http";
import { OTLPMetricExporter as ProtobufMetricExporter } from "@opentelemetry/exporter-metrics-otlp-proto";
import { OTLPTraceExporter as JsonTraceExporter } from "@opentelemetry/exporter-trace-otlp-http";
import { OTLPTraceExporter as ProtobufTraceExporter } from "@opentelemetry/exporter-trace-otlp-proto";
import { type MetricReader, PeriodicExportingMetricReader } from "@opentelemetry/sdk-metrics";
import * as sdk from "@opentelemetry/sdk-trace";
import { withoutAmbientRun } from "../../../src/run/residency/ambient-run.ts";
import type { Env } from "../config/environment.ts";
import { otlpProtocol } from "./otel-env.ts";

/** Called when an export has failed after all retries. */
export type OnExportError = (error: Error) => void;

/** Creates a tracer provider that batches spans and samples according to OTEL_TRACES_SAMPLER. */
export function tracerProvider(
  env: Env,
  resource: sdk.TracerProviderOptions["resource"],
  onError: OnExportError = () => {},
): sdk.TracerProvider {
  const exporter = otlpProtocol(env, "TRACES") === "http/json" ? new JsonTraceExporter() : new ProtobufTraceExporter();
  reportFailures(exporter, onError);
  const batches = omitUndefined({
    scheduledDelayMillis: parseNonNegative(env.OTEL_BSP_SCHEDULE_DELAY),
    exportTimeoutMillis: parsePositiveInteger(env.OTEL_BSP_EXPORT_TIMEOUT),
    maxQueueSize: parsePositiveInteger(env.OTEL_BSP_MAX_QUEUE_SIZE),
    maxExportBatchSize: parsePositiveInteger(env.OTEL_BSP_MAX_EXPORT_BATCH_SIZE),
  });
  const attributeValueLengthLimit =
    parseNonNegative(env.OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT) ??
    parseNonNegative(env.OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT);
  return new sdk.TracerProvider({
    ...(resource ? { resource } : {}),
    sampler: samplerFrom(env),
    spanLimits: omitUndefined({ attributeValueLengthLimit }),
    spanProcessors: [new sdk.BatchSpanProcessor({ exporter, ...batches })],
  });
}

/** An unknown sampler name falls back to sampling every trace, as the specification requires. */
export function samplerFrom(env: Env): sdk.Sampler {
  const ratio = Number(env.OTEL_TRACES_SAMPLER_ARG || 1);
  const createSampler = (name: string): sdk.Sampler => {
    if (name === "always_off") return new sdk.AlwaysOffSampler();
    if (name === "traceidratio") return new sdk.TraceIdRatioBasedSampler(ratio >= 0 && ratio <= 1 ? ratio : 1);
    return new sdk.AlwaysOnSampler();
  };
  const [, parentBased, name = ""] = /^(parentbased_)?(.*)$/.exec(env.OTEL_TRACES_SAMPLER || "parentbased_") ?? [];
  return parentBased ? new sdk.ParentBasedSampler({ root: createSampler(name) }) : createSampler(name);
}

export function metricReader(env: Env, maxSeries: number, onError: OnExportError = () => {}): MetricReader {
  const exportIntervalMillis = parsePositiveInteger(env.OTEL_METRIC_EXPORT_INTERVAL) ?? 60_000;
  const exportTimeoutMillis = parsePositiveInteger(env.OTEL_METRIC_EXPORT_TIMEOUT) ?? 30_000;
  const exporter =
    otlpProtocol(env, "METRICS") === "http/json" ? new JsonMetricExporter() : new ProtobufMetricExporter();
  reportFailures(exporter, onError);
  return new PeriodicExportingMetricReader({
    exporter,
    cardinalityLimits: { default: maxSeries },
    exportIntervalMillis,
    // The reader throws if the timeout exceeds the interval.
    exportTimeoutMillis: Math.min(exportTimeoutMillis, exportIntervalMillis),
  });
}

interface Exporter<Items> {
  export(items: Items, done: Parameters<sdk.SpanExporter["export"]>[1]): void;
}

/** The SDK reports failed exports only to the global diagnostic logger, which belongs to the application. */
function reportFailures<Items>(exporter: Exporter<Items>, onError: OnExportError): void {
  const exportBatch = exporter.export.bind(exporter);
  // A batch holds the spans of many runs, but its timer starts in the async context of one.
  const send: typeof exportBatch = (items, done) => withoutAmbientRun(() => exportBatch(items, done));
  exporter.export = (items, done) =>
    send(items, (result) => {
      if (result.error) onError(result.error);
      done(result);
    });
}

function parseNonNegative(text: string | undefined): number | undefined {
  const value = Number(text || Number.NaN);
  return Number.isFinite(value) && value >= 0 ? value : undefined;
}

/** Treats 0 as unset: the SDK throws for an interval of 0 and loops forever with a batch size of 0. */
function parsePositiveInteger(text: string | undefined): number | undefined {
  const value = parseNonNegative(text);
  return value !== undefined && value >= 1 ? Math.floor(value) : undefined;
}

type Defined<T> = { [Key in keyof T]?: Exclude<T[Key], undefined> };

function omitUndefined<T extends object>(fields: T): Defined<T> {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as Defined<T>;
}
