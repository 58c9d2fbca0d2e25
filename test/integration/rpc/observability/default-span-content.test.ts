/** Spans have content by default only if agentmatic exports them. */
import { trace } from "@opentelemetry/api";
import { TracerProvider } from "@opentelemetry/sdk-trace";
import { afterEach, expect, test } from "vitest";
import { setProcessContentOptions } from "../../../../adapters/host/telemetry/content-options.ts";
import { createTelemetry, type TelemetryOptions } from "../../../../adapters/host/telemetry/telemetry.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";

const endpoint = { OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: `http://${refusingAddress}` };

afterEach(() => {
  trace.disable();
  for (const name of ["contentOptions", "ownsTracerProvider"])
    Reflect.deleteProperty(globalThis, Symbol.for(`agentmatic.${name}`));
});

async function recordsContent(options: Partial<TelemetryOptions>): Promise<boolean> {
  const telemetry = await createTelemetry({ env: {}, instance: {}, ...options });
  await telemetry.close();
  return telemetry.spans.content !== undefined;
}

test.each<[Partial<TelemetryOptions>, boolean]>([
  [{}, false],
  [{ env: endpoint }, false],
  [{ content: { redact: ["**.email"] } }, false],
  [{ content: { content: "diffs" } }, true],
  [{ env: { AGENTMATIC_TELEMETRY_CONTENT: "diffs" } }, true],
])("with %j, the application's provider gets content: %s", async (options, expected) => {
  trace.setGlobalTracerProvider(new TracerProvider());
  expect(await recordsContent(options)).toBe(expected);
});

test("a provider that is registered later gets no content", async () => {
  expect(await recordsContent({})).toBe(false);
});

test("agentmatic's own provider gets content, also from a second worker in the process", async () => {
  expect([await recordsContent({ env: endpoint }), await recordsContent({ env: endpoint })]).toEqual([true, true]);
});

test("a worker records content if its module has asked for it", async () => {
  trace.setGlobalTracerProvider(new TracerProvider());
  setProcessContentOptions({ content: "diffs" });
  expect(await recordsContent({})).toBe(true);
});
