// @isolate It measures the process's memory.
/**
 * Checks the coordinator and worker for memory leaks. Both run in this process so that the heap can be measured, and
 * they communicate over a real connection.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Annotation, END, MemorySaver, type Saver, START, StateGraph } from "../../../src/mod.ts";
import { silentLogger, systemPorts } from "../../../src/ports.ts";
import { retainedMemory } from "../../support/measure/retained-memory.ts";
import { longRun } from "../../support/runner/long-run.ts";
import { bindGraph } from "./support/bind-graph.ts";

/** The strict limit needs all the iterations, which only a complete long run has time for. */
const long = longRun?.share === 1;
const runs = long ? 1_000_000 : 4_000;
const supersteps = long ? 198_000 : 3_000;
/** The number of concurrent runs. Each lane deletes its thread regularly so that the store does not grow. */
const lanes = 16;
const runsPerThread = 50;
/** Leaking one record or event per iteration exceeds this. Short runs need slack for late JIT compilation. */
const maxGrowthBytes = long ? 4 : 250;

const heapBytes = async () => (await retainedMemory()).heapUsed;

const trivial = new StateGraph({ n: Annotation<number>() })
  .addNode("one", ({ n }) => ({ n: n + 1 }))
  .addEdge(START, "one")
  .addEdge("one", END)
  .compile({ name: "trivial" });

const measured: number[] = [];
const counter = new StateGraph({ n: Annotation<number>() })
  .addNode("count", async ({ n }) => {
    if (n % (supersteps / 6) === 0) measured.push(await heapBytes());
    return { n: n + 1 };
  })
  .addEdge(START, "count")
  .addConditionalEdges("count", ({ n }) => (n > supersteps ? END : "count"))
  .compile({ name: "counter", maxSteps: supersteps + 10 });

async function startCluster(saver: Saver) {
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [trivial, counter], store: saver, slots: lanes });
  const ports = { ...systemPorts, logger: silentLogger };
  const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)], ports });
  const close = async () => {
    await config.close();
    await worker.close();
    await saver.close();
  };
  return { coordinator: config.coordinator(saver), close };
}

/** Returns the heap growth in bytes per iteration. The first measurement is skipped as warm-up. */
function growthPerIteration(bytes: readonly number[], count: number): number {
  const growth = (bytes.at(-1)! - bytes[1]!) / ((count * (bytes.length - 2)) / (bytes.length - 1));
  const shown = bytes.map((sample) => (sample / 1_000_000).toFixed(2)).join(", ");
  console.info(`heap ${shown} MB over ${count}: ${growth.toFixed(1)} bytes each`);
  return growth;
}

test(`the heap does not grow over ${runs} runs`, { timeout: long ? 7_200_000 : 120_000 }, async () => {
  const saver = new MemorySaver();
  const { coordinator, close } = await startCluster(saver);
  const graph = bindGraph(trivial, coordinator, saver);
  const bytes = [await heapBytes()];
  for (let part = 0; part < 5; part++) {
    await Promise.all(
      Array.from({ length: lanes }, async (_, lane) => {
        const threadId = `t${lane}`;
        for (let n = 1; n <= runs / 5 / lanes; n++) {
          await graph.invoke({ n }, { threadId });
          if (n % runsPerThread === 0) await saver.deleteThread(threadId);
        }
        await saver.deleteThread(threadId);
      }),
    );
    bytes.push(await heapBytes());
  }
  expect(growthPerIteration(bytes, runs)).toBeLessThan(maxGrowthBytes);
  await close();
});

test(`the heap does not grow over ${supersteps} supersteps of one run`, {
  timeout: long ? 7_200_000 : 120_000,
}, async () => {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-memory-"));
  const saver = SqliteSaver.fromUrl(`sqlite://${folder}/store.db`);
  const { coordinator, close } = await startCluster(saver);
  await bindGraph(counter, coordinator, saver).invoke({ n: 0 }, { threadId: "t" });
  expect(growthPerIteration(measured, supersteps)).toBeLessThan(maxGrowthBytes);
  await close();
  rmSync(folder, { recursive: true, force: true });
});
