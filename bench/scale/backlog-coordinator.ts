/** `node backlog-coordinator.ts STORE WORKER RUNS`. It submits the runs itself, which is several times faster than HTTP. */
import process from "node:process";
import { importBuilt } from "../e2e/app/built-package.ts";
import { runConcurrently } from "../e2e/harness/run-concurrently.ts";

const [url, worker, runs] = process.argv.slice(2) as [string, string, string];
const { PostgresSaver } = await importBuilt("/postgres");
const { ClusterConfig, serveRuns } = await importBuilt("/cluster");
const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [worker], queue: { max: 1_000_000 } });
const coordinator = cluster.coordinator(new PostgresSaver({ url }));
await serveRuns({ listen: "127.0.0.1:0", coordinator });
await runConcurrently(Number(runs), 256, async () => {
  await coordinator.runs.submit({ graph: "sleep", input: { ms: 86_400_000 } });
});
console.log("ready");
