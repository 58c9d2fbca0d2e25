/** One application over two residency zones, each with a store and workers of its own. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../src/cluster/worker/worker.ts";
import { Annotation, MemorySaver, START, StateGraph, workflow } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { Dialer, WorkerEndpoint } from "../../../src/run/worker-protocol-types.ts";
import { RegionalSaver } from "../../../src/storage/savers.ts";
import { errorWith, invalidField, mentioning } from "../../support/error-matchers.ts";
import { until } from "../../support/wait.ts";

const regions = { eu: "eu-west-1", us: "us-east-1" };
type Zone = keyof typeof regions;

async function setUp(stack: AsyncDisposableStack) {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-zones-"));
  stack.defer(() => rm(folder, { recursive: true }));
  const open = (zone: Zone) => {
    const saver = new SqliteSaver({ path: join(folder, `${zone}.db`), zone, region: regions[zone] });
    stack.defer(() => saver.close());
    return saver;
  };
  const endpoints = new Map<string, WorkerEndpoint>();
  const dialer: Dialer = {
    dial(address) {
      const find = () => {
        const endpoint = endpoints.get(address);
        if (!endpoint) throw new Error(`connection refused: ${address}`);
        return endpoint;
      };
      return {
        describe: async () => await find().describe(),
        link: (inbound, signal) => find().link(inbound, signal),
        execute: (run, signal) => find().execute(run, signal),
        close: async () => {},
      };
    },
  };
  const gate = Promise.withResolvers<void>();
  const ran: string[] = [];
  const builder = () =>
    new StateGraph({ text: Annotation<string> })
      .addNode("answer", async ({ text }, ctx) => {
        ran.push(`${ctx.runId}#${ctx.attempt}`);
        if (text === "wait" && ctx.attempt === 1) await gate.promise;
        return { text: `${text}!` };
      })
      .addEdge(START, "answer");
  const startWorker = async (address: string, zone: Zone) => {
    const ports = systemPorts;
    const plan = builder().plan({ name: "g" });
    const worker = new Worker({ graphs: [plan], saver: open(zone), ports, region: regions[zone], leaseMs: 1_000 });
    await worker.start();
    endpoints.set(address, worker.endpoint);
    stack.defer(() => worker.drain(0));
    return worker;
  };
  const startApp = (workers: readonly string[], region = "") => {
    const saver = new RegionalSaver({ eu: open("eu"), us: open("us") });
    const coordinator = new CoordinatorCore({ saver, dialer, workers, region, ports: systemPorts, takeoverMs: 300 });
    stack.defer(() => coordinator.close());
    const graph = builder().compile({ name: "g", checkpointer: saver, cluster: { runner: () => coordinator } });
    return { saver, coordinator, graph };
  };
  return { startWorker, startApp, open, gate, ran, endpoints };
}

test("sends each run only to the workers and store of its zone", async () => {
  await using stack = new AsyncDisposableStack();
  const { startWorker, startApp, open } = await setUp(stack);
  const workers = { eu: await startWorker("a", "eu"), us: await startWorker("b", "us") };
  const { graph, saver, coordinator } = startApp(["a", "b"]);
  const zones = ["eu", "us"] as const;
  const runs = zones.flatMap((zone) => Array.from({ length: 8 }, (_, n) => ({ zone, threadId: `${zone}::t${n}` })));
  const results = await Promise.all(runs.map(({ threadId }) => graph.invoke({ text: "hi" }, { threadId })));
  expect(results.every(({ text }) => text === "hi!")).toBe(true);
  expect(coordinator.problems().size).toBe(0);
  for (const zone of zones) {
    const records = await open(zone).listRuns({ limit: 100 });
    expect(records).toHaveLength(8);
    expect(new Set(records.map(({ state }) => state.owner))).toEqual(new Set([workers[zone].id]));
  }
  expect((await graph.getState({ threadId: "us::t1" }))?.values).toEqual({ text: "hi!" });
  expect(await saver.threads({ limit: 100 })).toHaveLength(16);
  await expect(graph.invoke({ text: "hi" }, { threadId: "t" })).rejects.toMatchObject({ code: "ResidencyViolation" });
});

test("stores a residency rule in its thread's zone and checks it against that store's region", async () => {
  await using stack = new AsyncDisposableStack();
  const { startWorker, startApp, open } = await setUp(stack);
  await startWorker("a", "eu");
  await startWorker("b", "us");
  const { graph } = startApp(["a", "b"], regions.eu);
  const residency = { regions: [regions.eu] };
  expect(await graph.invoke({ text: "hi" }, { threadId: "eu::t", residency })).toEqual({ text: "hi!" });
  expect(await open("eu").getDocument("residency/eu::t")).toBeDefined();
  expect((await open("us").listDocuments({ prefix: "residency/", limit: 10 })).length).toBe(0);
  const wrongStore = graph.invoke({ text: "hi" }, { threadId: "us::t", residency });
  await expect(wrongStore).rejects.toThrow(errorWith("ResidencyViolation", { gate: "admission" }, "us-east-1"));
  // The stored rule also applies to a caller that passes none.
  const wrongApp = startApp(["a", "b"], regions.us).graph.invoke({ text: "hi" }, { threadId: "eu::t" });
  await expect(wrongApp).rejects.toThrow(errorWith("ResidencyViolation", { gate: "admission" }, "us-east-1"));
});

test("a zone without workers queues or rejects its runs without blocking other zones", async () => {
  await using stack = new AsyncDisposableStack();
  const { startWorker, startApp, endpoints } = await setUp(stack);
  await startWorker("a", "eu");
  // Address "b" has not responded yet and might serve the zone, so the run is queued.
  const { graph, coordinator } = startApp(["a", "b"]);
  const waiting = graph.invoke({ text: "late" }, { threadId: "us::t" });
  await until(() => coordinator.queueDepth === 1, { what: "the US run to be queued" });
  expect(await graph.invoke({ text: "hi" }, { threadId: "eu::t" })).toEqual({ text: "hi!" });
  expect(coordinator.queueDepth).toBe(1);
  await startWorker("b", "us");
  expect(await waiting).toEqual({ text: "late!" });

  endpoints.delete("b");
  const alone = startApp(["a"]);
  await expect(alone.graph.invoke({ text: "no" }, { threadId: "us::t2" })).rejects.toMatchObject({
    details: { filter: "zone" },
    message: mentioning('"us"'),
  });
});

test("recovers runs in one zone while another zone's store is unavailable", async () => {
  await using stack = new AsyncDisposableStack();
  const { startWorker, startApp, open, gate, ran } = await setUp(stack);
  await startWorker("a", "eu");
  const first = startApp(["a"]);
  const lost = first.graph.invoke({ text: "wait" }, { threadId: "eu::t", runId: "eu::r" });
  lost.catch(() => undefined);
  await until(() => ran.length === 1, { what: "the run to start its step" });
  const second = startApp(["a"]);
  await second.coordinator.connect();
  // Closing the saver makes every later call to it fail.
  await second.saver.zones.get("us")!.close();
  await first.coordinator.close();
  gate.resolve();
  const ended = async () => (await open("eu").getRun("eu::r"))?.state.status === "succeeded";
  await until(ended, { what: "the run to finish" });
  // This run has no coordinator, so only a recovery sweep can find it.
  const { spec: other } = (await open("eu").getRun("eu::r"))!;
  const spec = { ...other, threadId: "eu::o", runId: "eu::o", inputHash: "another" };
  await open("eu").admit({ spec, coordinator: null, whenBusy: "enqueue" });
  await until(async () => (await open("eu").getRun("eu::o"))?.state.status === "succeeded", {
    what: "the orphaned run to finish",
  });
});

test("an app on the stores of zones does not start without workers", async () => {
  const store = new RegionalSaver({ eu: new MemorySaver({ zone: "eu" }) });
  await using app = createApp({
    name: "zones-without-workers",
    graphs: { echo: workflow("echo", (text: string) => text) },
    store,
  });
  await expect(app.start()).rejects.toThrow(invalidField("cluster"));
});
