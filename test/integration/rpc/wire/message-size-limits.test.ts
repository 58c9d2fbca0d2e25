/** Runs whose state or events exceed the message size limit between a worker and its coordinator. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, it } from "vitest";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { node } from "../../../../adapters/node/runtime.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { serveWorker } from "../../../../adapters/worker/serve-worker.ts";
import { Annotation, MemorySaver, type Saver, START, StateGraph } from "../../../../src/mod.ts";
import type { Logger } from "../../../../src/ports.ts";

const state = { bytes: Annotation<number>(), a: Annotation<string>(), b: Annotation<string>() };
const graph = new StateGraph(state)
  .addNode("grow", ({ bytes }) => ({ a: "a".repeat(bytes), b: "b".repeat(bytes) }))
  .addEdge(START, "grow")
  .addNode("speak", ({ bytes }, ctx) => {
    for (let n = 0; n < 24; n++) ctx.stream({ n, text: "x".repeat(bytes) });
    return {};
  })
  .addEdge("grow", "speak");

const cleanups: (() => unknown)[] = [];

afterEach(async () => {
  for (const close of cleanups.splice(0).reverse()) await close();
});

/** Serves the graph on a worker and collects its error log. */
async function startCluster(workerSaver: Saver, coordinatorSaver: Saver) {
  const errorLog: string[] = [];
  const logger: Logger = { log: (level, text) => void (level === "error" && errorLog.push(text)) };
  const runtime = { ...node, ports: { ...node.ports, logger } };
  const name = "big";
  const server = await serveWorker(runtime, {
    listen: "127.0.0.1:0",
    graphs: [graph.compile({ name })],
    store: workerSaver,
  });
  cleanups.push(() => server.close({ drainMs: 0 }));
  const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(server.address)] });
  cleanups.push(() => config.close());
  return { clustered: graph.compile({ name, checkpointer: coordinatorSaver, cluster: config }), errorLog, config };
}

const megabyte = 1_000_000;

it("reads an oversized state from the shared store, and fails if there is none", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-limits-"));
  cleanups.push(() => rm(folder, { recursive: true, force: true }));
  const url = `sqlite://${folder}/store.db`;
  const shared = await startCluster(SqliteSaver.fromUrl(url), SqliteSaver.fromUrl(url));
  const bytes = 9 * megabyte;
  const { a, b } = await shared.clustered.invoke({ bytes }, { threadId: "t" });
  expect([a.length, b.length]).toEqual([bytes, bytes]);
  const unshared = await startCluster(new MemorySaver(), new MemorySaver());
  await expect(unshared.clustered.invoke({ bytes }, { threadId: "t" })).rejects.toMatchObject({
    code: "ResourceExhausted",
    details: { reason: "no-shared-store" },
  });
});

it("splits a burst of events across messages without losing any", async () => {
  const { clustered, errorLog, config } = await startCluster(new MemorySaver(), new MemorySaver());
  const seen: number[] = [];
  for await (const event of await clustered.stream({ bytes: megabyte }, { threadId: "t", streamMode: "custom" })) {
    seen.push((event as { n: number }).n);
  }
  expect(seen).toEqual(Array.from({ length: 24 }, (_, n) => n));
  await config.close();
  expect(errorLog).toEqual([]);
});
