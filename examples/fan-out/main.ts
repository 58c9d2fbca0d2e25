// Submits one run, whose children spread the corpus over a Node, a Deno and a Bun worker.
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ClusterConfig } from "agentmatic/cluster";
import { SqliteSaver } from "agentmatic/sqlite";
import type { Report } from "./graphs.ts";
import { startWorker, type Worker } from "./workers.ts";

const folder = mkdtempSync(join(tmpdir(), "agentmatic-fan-out-"));
const store = `sqlite://${folder}/runs.db`;
const saver = SqliteSaver.fromUrl(store);
const workers: Worker[] = [];
let cluster: ClusterConfig | undefined;
try {
  await saver.setup();
  for (const runtime of ["node", "deno", "bun"] as const) workers.push(await startWorker(runtime, store));
  cluster = new ClusterConfig({ topology: "coordinator-worker", workers: workers.map(({ address }) => address) });
  const { runs } = cluster.coordinator(saver);

  const { runId } = await runs.submit({ graph: "find-mailings", input: { batchSize: 100 } });
  const { run, output } = await runs.wait(runId, { follow: true });
  if (run.error) throw new Error(run.error.message);

  const { mailsByRuntime, mailings } = output as unknown as Report;
  for (const [runtime, count] of Object.entries(mailsByRuntime)) console.log(`${runtime} read ${count} emails`);
  console.log(`${mailings.length} texts were sent more than once. The most frequent:`);
  for (const { copies, subject } of mailings.slice(0, 5)) console.log(`  ${copies} x ${JSON.stringify(subject)}`);
} finally {
  await cluster?.close();
  for (const { child } of workers) child.kill();
  await saver.close();
  rmSync(folder, { recursive: true, force: true });
}
