/** Metrics, spans and logs show a run with waits as one run. */
import { expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { deduplicateRunMetrics } from "../../../adapters/host/telemetry/deduplicate-run-metrics.ts";
import { workflow } from "../../../src/mod.ts";
import { PrometheusTextMetrics } from "../../../src/run/telemetry/metrics/prometheus-text.ts";
import { admitTraced } from "../../../src/run/telemetry/tracing/admission-span.ts";
import { type Attributes, noSpan, type Spans } from "../../../src/run/telemetry/tracing/tracing-interface.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { createDeployment } from "../../integration/features/job-apps.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

test("a run with a sleep and a rejected answer is counted once, and its spans have its ID", async () => {
  const cluster = new TestCluster(
    stepsGraph(async (name, ctx) => {
      if (name === "one") await ctx.sleep(1_000);
      if (name === "two") ctx.interrupt("OK?", { schema: z.string() });
    }),
  );
  const [metrics, runIds] = [new PrometheusTextMetrics(), new Set<unknown>()];
  const set = (attributes: Attributes) => void runIds.add(attributes["agentmatic.run.id"] ?? "r");
  const spans: Spans = {
    content: undefined,
    admit: (request, admit) => admitTraced(spans, request, admit),
    start(_name, attributes) {
      set(attributes);
      return { ...noSpan, recording: true, set };
    },
  };
  await cluster.addWorker("w", { metrics, spans });
  const service = new RunsService(
    cluster.addCoordinator({ metrics: deduplicateRunMetrics(metrics), spans }).coordinator,
  );
  service.startBackgroundJobs();
  onTestFinished(() => service.close());
  const runs = service.api;
  const counts = () => metrics.render().match(/(?<=^agentmatic_runs_total)\{.* [1-9]\d*$/gm) ?? [];

  await cluster.settle(runs.submit({ graph: "steps", runId: "r", input: {} }));
  await cluster.settle(runs.wait("r"));
  await expect(cluster.settle(runs.resume({ threadId: "r", answer: 1 }))).rejects.toEqual(errorWith("InvalidArgument"));
  expect(counts()).toEqual([]);
  await cluster.settle(runs.resume({ threadId: "r", answer: "yes" }));
  await cluster.settle(runs.wait("r"));
  expect(counts()).toEqual(['{status="succeeded",graph="steps"} 1']);
  expect([...runIds]).toEqual(["r"]);
});

test("a failure after a sleep is logged under the run's ID, and a rejected answer is not", async () => {
  const { start, ports } = createDeployment();
  const runIds: unknown[] = [];
  const log = (_level: string, message: string, fields?: Readonly<Record<string, unknown>>) => {
    if (message.startsWith("Run failed")) runIds.push(fields?.runId);
  };
  const job = workflow("job", async (_: 0, ctx) => {
    await ctx.sleep(60_000);
    ctx.interrupt("OK?", { schema: z.string() });
    throw new Error("planned");
  });
  const app = await start({ job }, { logger: { log } });
  await app.graphs.job.submit(0, { runId: "r", threadId: "r" });
  await ports.advance(70_000);
  await expect(app.runs.resume({ threadId: "r", answer: 1 })).rejects.toEqual(errorWith("InvalidArgument"));
  expect(runIds).toEqual([]);
  await app.runs.resume({ threadId: "r", answer: "yes" });
  await expect.poll(() => runIds).toEqual(["r"]);
});
