// @isolate It installs or reads process-wide telemetry.
/** A worker hides what its graph module has hidden with `startTelemetry`, even if the module has its own copy of the package. */
import { trace } from "@opentelemetry/api";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { ClusterConfig, connectRuns, dataApiOf, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { createReactAgent, MemorySaver } from "../../../../src/mod.ts";
import type { ContentOptions } from "../../../../src/run/telemetry/tracing/content-recorder.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { until } from "../../../support/wait.ts";

const secret = "ada@example.com";
const listen = "127.0.0.1:0";

afterEach(() => {
  trace.disable();
  Reflect.deleteProperty(globalThis, Symbol.for("agentmatic.contentOptions"));
});

test("a worker records content if the module hides nothing", async () => {
  const { spans, call } = await recordRun({});
  expect(spans).toContain(secret);
  expect(call).toContain(secret);
});

test.each<ContentOptions>([
  { redact: ["**.content"] },
  { redactWith: (value) => (value === secret ? "hidden" : value) },
])("a worker redacts spans and model calls with %o", async (options) => {
  const { spans, call } = await recordRun(options);
  expect(spans).toContain("gen_ai.output.messages");
  expect(spans + call).not.toContain(secret);
});

test("a worker's spans have no content if the module has turned it off", async () => {
  expect((await recordRun({ content: "off" })).spans).not.toContain(secret);
});

/** Returns, as JSON, the spans and the captured model call of a run whose input has the secret. */
async function recordRun(options: ContentOptions) {
  const exporter = new InMemorySpanExporter();
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  vi.resetModules();
  const otherCopy = await import("../../../../adapters/host/telemetry/telemetry.ts");
  await otherCopy.startTelemetry(options);

  const store = new MemorySaver();
  const graphs = [createReactAgent({ name: "agent", llm: scriptedModel(["Noted."]), tools: [] })];
  const worker = await serveWorker({ listen, store, graphs, captureModelCalls: true, telemetry: { content: "full" } });
  onTestFinished(() => worker.close());
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  onTestFinished(() => cluster.close());
  const server = await serveRuns({ listen, coordinator: cluster.coordinator(store) });
  onTestFinished(() => server.close());
  const runs = connectRuns(formatAddress(server.address));
  onTestFinished(() => runs.close());

  const { runId } = await runs.submit({ graph: "agent", input: { messages: [{ role: "user", content: secret }] } });
  await runs.wait(runId);
  await until(() => exporter.getFinishedSpans().some(({ name }) => name === "agentmatic.graph.run"), {
    what: "the run's span",
  });
  const { steps } = await dataApiOf(runs).getTimeline({ runId });
  const { callId = "" } = steps.flatMap(({ spans }) => spans).find(({ kind }) => kind === "model")!;
  return {
    spans: JSON.stringify(exporter.getFinishedSpans().map(({ attributes }) => attributes)),
    call: JSON.stringify(await dataApiOf(runs).getModelCall({ runId, callId })),
  };
}
