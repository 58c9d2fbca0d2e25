/** Submits a run over HTTP, hands it off by draining its worker, and returns the collected spans. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { serveRuns } from "../../../../adapters/cluster/mod.ts";
import { startTelemetry } from "../../../../adapters/node/mod.ts";
import type { CollectedSpan, OtlpCollector } from "../../../support/telemetry/otlp-collector.ts";
import { until } from "../../../support/wait.ts";
import { gated } from "../graphs.ts";
import { type Cluster, readyz, type WorkerProcess } from "./cluster.ts";

/** Sends `headers` with the request. Calls `meanwhile` while the run is blocked on the first worker. */
export async function traceHandoff(
  cluster: Cluster,
  collector: OtlpCollector,
  headers: Readonly<Record<string, string>>,
  meanwhile: (workers: readonly WorkerProcess[]) => Promise<void>,
): Promise<readonly CollectedSpan[]> {
  const env = { OTEL_EXPORTER_OTLP_ENDPOINT: collector.url, OTEL_METRIC_EXPORT_INTERVAL: "1000" };
  // The coordinator is this process.
  Object.assign(process.env, env);
  const start = (name: string) => cluster.startWorker({ env, flags: ["--name", name] });
  const [first, second] = [await start("worker-1"), await start("worker-2")];
  const coordinator = cluster.coordinator([first.address]);
  coordinator.serve({ name: gated.plan.name, version: gated.plan.version });
  await cluster.ready(coordinator, 1);
  const served = await serveRuns({ listen: "127.0.0.1:0", coordinator });
  const gate = join(cluster.folder, "gate");
  const url = `http://${served.address.host}:${served.address.port}/runs`;
  const body = JSON.stringify({ graph: "gated", threadId: "t", input: { gate } });
  const response = await fetch(url, {
    method: "POST",
    headers: { "content-type": "application/json", ...headers },
    body,
  });
  const { runId } = (await response.json()) as { runId: string };
  await until(() => cluster.starts(runId).some(({ node }) => node === "long"), { what: "the long step" });
  coordinator.addWorker(second.address);
  await cluster.ready(coordinator, 2);
  await meanwhile([first, second]);
  first.child.signal("SIGTERM");
  await until(async () => (await readyz(first)) === 503, { what: "the first worker to drain" });
  writeFileSync(gate, "");
  await (await fetch(`${url}/${runId}/result`)).json();
  await first.child.exited;
  await served.close();
  await coordinator.close();
  // Shutting down flushes the remaining spans.
  await (await startTelemetry()).close();
  second.child.signal("SIGTERM");
  await second.child.exited;
  return collector.spans.filter(({ attributes }) => attributes["agentmatic.run.id"] === runId);
}
