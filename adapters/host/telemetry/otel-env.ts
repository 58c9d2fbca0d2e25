/** Reads OpenTelemetry's export settings from the environment without loading the SDK. */
import type { Logger } from "../../../src/ports.ts";
import type { Env } from "../config/environment.ts";

type Signal = "TRACES" | "METRICS";

/** Returns true if the environment configures a collector for the signal. */
export function isExportEnabled(env: Env, signal: Signal): boolean {
  if (env.OTEL_SDK_DISABLED?.toLowerCase() === "true" || env[`OTEL_${signal}_EXPORTER`] === "none") return false;
  return Boolean(env[`OTEL_EXPORTER_OTLP_${signal}_ENDPOINT`] || env.OTEL_EXPORTER_OTLP_ENDPOINT);
}

/** The OTLP protocol that the environment requests for a signal. */
export function otlpProtocol(env: Env, signal: Signal): string {
  const requested = env[`OTEL_EXPORTER_OTLP_${signal}_PROTOCOL`] || env.OTEL_EXPORTER_OTLP_PROTOCOL;
  return requested?.toLowerCase() || "http/protobuf";
}

/** Warns if the signal cannot be exported with the requested protocol. A collector's gRPC port rejects OTLP over HTTP. */
export function warnOfUnsupportedProtocol(env: Env, signal: Signal, logger: Logger | undefined): void {
  const protocol = otlpProtocol(env, signal);
  if (protocol === "http/protobuf" || protocol === "http/json") return;
  logger?.log(
    "warn",
    `OTLP protocol "${protocol}" is not supported; using http/protobuf. Point OTEL_EXPORTER_OTLP_ENDPOINT at the collector's HTTP port (usually 4318).`,
    { signal: signal.toLowerCase(), protocol },
  );
}
