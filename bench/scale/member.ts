/** `node member.ts worker STORE ADDRESS SLOTS` or `node member.ts coordinator STORE ADDRESS WORKER...`. */
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { importBuilt } from "../e2e/app/built-package.ts";

const { PostgresSaver } = await importBuilt("/postgres");
const [role, url, listen, ...rest] = process.argv.slice(2) as [string, string, string, ...string[]];

if (role === "worker") {
  const { Annotation, START, StateGraph } = await importBuilt("");
  const { serveWorker } = await importBuilt("/node");
  const graph = new StateGraph(Annotation.Root({ ms: Annotation<number>(), worker: Annotation<string>() }))
    .addNode("sleep", ({ ms }) => sleep(ms, { worker: listen }))
    .addEdge(START, "sleep")
    .compile({ name: "sleep" });
  const { fanOut, hash } = await import("./fan-out-graphs.ts");
  const store = new PostgresSaver({ url });
  await serveWorker({ listen, graphs: [graph, fanOut, hash], store, slots: Number(rest[0]) });
} else {
  const { ClusterConfig, serveRuns } = await importBuilt("/cluster");
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: rest, queue: { max: 1_000_000 } });
  const coordinator = cluster.coordinator(new PostgresSaver({ url }));
  // A coordinator that has not connected adopts no runs.
  await coordinator.connect();
  await serveRuns({ listen, coordinator, limits: { callerShare: 1 } });
}
console.log("ready");
