/**
 * What sleeping runs cost an idle coordinator on Postgres, and how late they wake.
 *
 *   node bench/waits.ts [--runs 100000] [--idle-seconds 15]
 *
 * It measures with 1% of the runs asleep, then with all of them. Every run is really executed up to its sleep. Then 200
 * more wake at even intervals over 5 seconds. The coordinator and worker share this process, so the heap covers both.
 */
import { setTimeout } from "node:timers/promises";
import { parseArgs } from "node:util";
import { ClusterConfig } from "../adapters/cluster/mod.ts";
import { formatAddress } from "../adapters/host/network/address.ts";
import { serveWorker } from "../adapters/node/mod.ts";
import { PostgresSaver } from "../adapters/postgres/mod.ts";
import { LocalRunner } from "../src/engine/local/local-runner.ts";
import { Annotation, START, StateGraph } from "../src/mod.ts";
import { systemPorts } from "../src/ports.ts";
import { encodeValue } from "../src/storage/checkpoint/codec/state-codec.ts";
import { retainedMemory } from "../test/support/measure/retained-memory.ts";
import { startPostgres } from "../test/support/postgres.ts";
import { countStoreCalls } from "./count-store-calls.ts";

const { values: flags } = parseArgs({
  options: { runs: { type: "string", default: "100000" }, "idle-seconds": { type: "string", default: "15" } },
});
const idleMs = Number(flags["idle-seconds"]) * 1_000;
const dayMs = 86_400_000;
const probes = { count: 200, leadMs: 3_000, spreadMs: 5_000 };
const seedingConcurrency = 512;

const latenessMs: number[] = [];
const graph = new StateGraph({ wakeMs: Annotation<number>() })
  .addNode("nap", async ({ wakeMs }, ctx) => {
    await ctx.sleep(new Date(wakeMs));
    latenessMs.push(Date.now() - wakeMs);
    return {};
  })
  .addEdge(START, "nap")
  .compile({ name: "nap" });

const postgres = await startPostgres();
const store = new PostgresSaver({ url: postgres.url, connections: 16 });
const counted = countStoreCalls(store);
let sleeping = 0;
const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store, slots: 64, drainMs: 0 });
const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
const coordinator = cluster.coordinator(counted.saver);
try {
  await coordinator.connect();
  console.log(
    "| sleeping runs | setup, s | coordinator store calls per idle minute | heap, MiB |\n| --- | --- | --- | --- |",
  );
  await measureIdle(Math.ceil(Number(flags.runs) / 100));
  await measureIdle(Number(flags.runs));
  await measureLateness();
} finally {
  await cluster.close();
  await worker.close();
  await store.close();
  await postgres.stop();
}

async function measureIdle(runs: number): Promise<void> {
  const startedMs = performance.now();
  await addSleepingRuns(runs);
  const setupSeconds = (performance.now() - startedMs) / 1_000;
  counted.calls = 0;
  await setTimeout(idleMs);
  const callsPerMinute = Math.round((counted.calls * 60_000) / idleMs);
  const heapMiB = (await retainedMemory()).heapUsed / 2 ** 20;
  console.log(`| ${runs} | ${setupSeconds.toFixed(1)} | ${callsPerMinute} | ${heapMiB.toFixed(1)} |`);
}

/** Executes the runs without the coordinator, which is faster and stores the same data. */
async function addSleepingRuns(total: number): Promise<void> {
  const runner = new LocalRunner({ plan: graph.plan, saver: store, ports: systemPorts });
  const addRuns = async () => {
    while (sleeping < total) {
      const index = sleeping++;
      const input = encodeValue({ wakeMs: Date.now() + dayMs + index * 1_000 });
      const { end } = await runner.start({
        threadId: `t${index}`,
        graph: graph.plan,
        kind: "input",
        input,
        events: [],
      });
      const { status } = await end;
      if (status !== "interrupted") throw new Error(`Run ${index} ended as ${status} instead of sleeping.`);
    }
  };
  await Promise.all(Array.from({ length: seedingConcurrency }, addRuns));
}

async function measureLateness(): Promise<void> {
  const { count, leadMs, spreadMs } = probes;
  const firstMs = Date.now() + leadMs;
  const submit = (_: unknown, index: number) =>
    coordinator.runs.submit({ graph: "nap", input: { wakeMs: firstMs + (index * spreadMs) / count } });
  await Promise.all(Array.from({ length: count }, submit));
  while (latenessMs.length < count) {
    if (Date.now() > firstMs + spreadMs + 30_000) throw new Error(`Only ${latenessMs.length} of ${count} runs woke.`);
    await setTimeout(100);
  }
  const sorted = latenessMs.toSorted((a, b) => a - b);
  const [median, p99, max] = [0.5, 0.99, 1].map((quantile) => sorted[Math.ceil(quantile * count) - 1]);
  console.log(`\nLateness of ${count} wake-ups: median ${median} ms, p99 ${p99} ms, max ${max} ms (target: 1,000 ms)`);
}
