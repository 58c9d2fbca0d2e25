import { onTestFinished } from "vitest";
import { ClusterConfig, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { MemorySaver } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { startWorker } from "../../scenarios/loopback.ts";

/** Puts a server and a worker in front of the graph until the test ends. */
export async function serve(graph: Wire): Promise<{ url: string }> {
  const store = new MemoryStore();
  const worker = await startWorker({ graphs: [graph], store: new MemorySaver({ store }) });
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [worker.address] });
  const server = await serveRuns({
    listen: "127.0.0.1:0",
    coordinator: cluster.coordinator(new MemorySaver({ store })),
  });
  onTestFinished(() => server.close().then(() => cluster.close({ drainMs: 0 })));
  return { url: `http://127.0.0.1:${server.address.port}` };
}
