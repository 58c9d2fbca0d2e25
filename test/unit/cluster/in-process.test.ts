/** Tests real coordinators and workers in one process, without a network. */
import { afterEach, expect, test } from "vitest";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import type { WorkerView } from "../../../src/cluster/placement/placement-input-types.ts";
import { Worker } from "../../../src/cluster/worker/worker.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { auditRun } from "../../../src/run/residency/audit/audit-runs.ts";
import type { Dialer, ToWorker, WorkerEndpoint } from "../../../src/run/worker-protocol-types.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { until } from "../../support/wait.ts";

const closers: (() => Promise<void>)[] = [];
afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

const ran: string[] = [];
let gate = Promise.withResolvers<void>();

function builder() {
  return new StateGraph({
    n: Annotation<number>,
    log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
  })
    .addNode("one", (_s, ctx) => {
      ran.push(`one@${ctx.attempt}`);
      return { log: ["one"] };
    })
    .addNode("two", async (_s, ctx) => {
      ran.push(`two@${ctx.attempt}`);
      if (ctx.attempt === 1) await gate.promise;
      return { log: ["two"] };
    })
    .addNode("three", () => ({ log: ["three"] }))
    .addEdge(START, "one")
    .addEdge("one", "two")
    .addEdge("two", "three");
}

/** An in-process network whose connections the test can drop. */
class InProcessNetwork implements Dialer {
  readonly endpoints = new Map<string, WorkerEndpoint>();
  readonly cuts = new Map<string, AbortController>();

  dial(address: string) {
    const find = () => {
      const endpoint = this.endpoints.get(address);
      if (!endpoint) throw new Error(`connection refused: ${address}`);
      return endpoint;
    };
    return {
      describe: async () => await find().describe(),
      link: (inbound: AsyncIterable<ToWorker>, signal: AbortSignal) => {
        const cut = new AbortController();
        this.cuts.set(address, cut);
        return this.#cuttable(find().link(inbound, AbortSignal.any([signal, cut.signal])), cut.signal);
      },
      execute: (run: never, signal: AbortSignal) => find().execute(run, signal),
      close: async () => {},
    };
  }

  async *#cuttable<T>(frames: AsyncIterable<T>, cut: AbortSignal): AsyncGenerator<T> {
    for await (const frame of frames) {
      if (cut.aborted) throw new Error("connection reset");
      yield frame;
    }
    if (cut.aborted) throw new Error("connection reset");
  }
}

async function startCluster(
  count: number,
  options: { slots?: number; regions?: string[]; heartbeatTimeoutMs?: number } = {},
) {
  const store = new MemoryStore();
  const net = new InProcessNetwork();
  const workers: Worker[] = [];
  for (let i = 0; i < count; i++) {
    const region = options.regions?.[i];
    const worker = new Worker({
      graphs: [builder().plan({ name: "g" })],
      saver: new MemorySaver({ store, region: "eu-west-1" }),
      ports: systemPorts,
      slots: options.slots ?? 4,
      ...(region === undefined ? {} : { region }),
    });
    await worker.start();
    workers.push(worker);
    net.endpoints.set(`w${i}`, worker.endpoint);
  }
  const saver = new MemorySaver({ store, region: "eu-west-1" });
  const createCoordinator = () => {
    const coordinator = new CoordinatorCore({
      saver,
      dialer: net,
      workers: workers.map((_, i) => `w${i}`),
      ports: systemPorts,
      heartbeatTimeoutMs: options.heartbeatTimeoutMs ?? 3_000,
      region: "eu-west-1",
      takeoverMs: 300,
    });
    closers.push(() => coordinator.close());
    return coordinator;
  };
  const coordinator = createCoordinator();
  const graph = builder().compile({ name: "g", checkpointer: saver, cluster: { runner: () => coordinator } });
  return { store, net, workers, coordinator, graph, saver, make: createCoordinator };
}

test("invoke and stream give the same results through the cluster as locally", async () => {
  gate.resolve();
  const { graph, coordinator } = await startCluster(2);
  const local = await builder().compile({ name: "g" }).invoke({ n: 1 });
  expect(await graph.invoke({ n: 1 }, { threadId: "t1" })).toEqual(local);
  const parts: unknown[] = [];
  for await (const part of graph.stream({ n: 2 }, { threadId: "t2", streamMode: "updates" })) parts.push(part);
  expect(parts).toEqual([{ one: { log: ["one"] } }, { two: { log: ["two"] } }, { three: { log: ["three"] } }]);
  expect(coordinator.queueDepth).toBe(0);
});

test("completes all runs when they outnumber the slots", async () => {
  gate.resolve();
  const { graph } = await startCluster(2, { slots: 2 });
  const results = await Promise.all(
    Array.from({ length: 50 }, (_, i) => graph.invoke({ n: i }, { threadId: `t${i}` })),
  );
  expect(results.map(({ n }) => n)).toEqual(Array.from({ length: 50 }, (_, i) => i));
});

test("P14: reattaches after a dropped link, and resumes a lost worker's run from its last checkpoint", async () => {
  gate = Promise.withResolvers();
  ran.length = 0;
  const { graph, net, workers, saver } = await startCluster(2, { slots: 1 });
  const running = graph.invoke({ n: 1 }, { threadId: "t", runId: "r" });
  await until(() => ran.includes("two@1"), { timeoutMs: 5_000, what: "the run is in its second step" });
  const owner = workers.findIndex((worker) => worker.active === 1);
  net.cuts.get(`w${owner}`)!.abort();
  await until(() => net.cuts.get(`w${owner}`)!.signal.aborted === false, {
    timeoutMs: 5_000,
    what: "the link reconnects",
  });
  expect((await saver.getRun("r"))?.state.attempt).toBe(1);
  net.endpoints.delete(`w${owner}`);
  net.cuts.get(`w${owner}`)!.abort();
  expect((await running).log).toEqual(["one", "two", "three"]);
  expect(ran).toEqual(["one@1", "two@1", "two@2"]);
  const record = await saver.getRun("r");
  expect(record?.state).toMatchObject({ status: "succeeded", attempt: 2 });
  // The zombie worker continues and is fenced out.
  gate.resolve();
  await until(() => workers[owner]!.active === 0, { timeoutMs: 5_000, what: "the zombie stops" });
  expect((await saver.getRun("r"))?.state).toEqual(record?.state);
});

test("a drain hands off runs without counting a failed attempt", async () => {
  gate = Promise.withResolvers();
  ran.length = 0;
  const { graph, workers, saver } = await startCluster(2, { slots: 1 });
  const running = graph.invoke({ n: 1 }, { threadId: "t", runId: "r" });
  await until(() => ran.includes("two@1"), { timeoutMs: 5_000, what: "the run is in its second step" });
  const owner = workers.find((worker) => worker.active === 1)!;
  const drained = owner.drain(5_000);
  gate.resolve();
  await drained;
  expect((await running).log).toEqual(["one", "two", "three"]);
  expect(ran).toEqual(["one@1", "two@1"]);
  expect((await saver.getRun("r"))?.state).toMatchObject({ attempt: 2, poison: 0 });
});

test("P4: workers continue without their coordinator, and another coordinator reattaches", async () => {
  gate = Promise.withResolvers();
  ran.length = 0;
  const { graph, coordinator, make: createCoordinator, saver, workers } = await startCluster(1);
  const running = graph.invoke({ n: 1 }, { threadId: "t", runId: "r" });
  running.catch(() => undefined);
  await until(() => ran.includes("two@1"), { timeoutMs: 5_000, what: "the run is in its second step" });
  await coordinator.close();
  await expect(running).rejects.toMatchObject({ code: "Unavailable" });
  const second = createCoordinator();
  const handle = await second.join("r");
  expect(workers[0]!.active).toBe(1);
  gate.resolve();
  expect((await handle.end).status).toBe("succeeded");
  expect(ran).toEqual(["one@1", "two@1"]);
  expect((await saver.getRun("r"))?.state.attempt).toBe(1);
});

test("P12: a repeated runId returns the same run, or AlreadyExists if the input differs", async () => {
  gate.resolve();
  ran.length = 0;
  const { graph } = await startCluster(1);
  const first = await graph.invoke({ n: 1 }, { threadId: "t", runId: "r" });
  expect(await graph.invoke({ n: 1 }, { threadId: "t", runId: "r" })).toEqual(first);
  await expect(graph.invoke({ n: 2 }, { threadId: "t", runId: "r" })).rejects.toMatchObject({ code: "AlreadyExists" });
  expect(ran.filter((step) => step.startsWith("one"))).toHaveLength(1);
});

test("executes the runs of a thread one at a time", async () => {
  gate.resolve();
  const { graph } = await startCluster(2);
  const all = await Promise.all([1, 2, 3, 4].map((n) => graph.invoke({ n }, { threadId: "t" })));
  expect(all.map(({ log }) => log.length).sort((a, b) => a - b)).toEqual([3, 6, 9, 12]);
});

test("dispatches only to workers that the residency rule allows, and excludes those without a region", async () => {
  gate.resolve();
  const { graph, workers, saver } = await startCluster(2, { regions: ["us-east-1", "eu-west-1"] });
  const residency = { regions: ["eu-west-1"] };
  for (let i = 0; i < 6; i++) await graph.invoke({ n: i }, { threadId: `eu${i}`, runId: `eu${i}`, residency });
  for (let i = 0; i < 6; i++) expect((await saver.getRun(`eu${i}`))?.state.owner).toBe(workers[1]!.id);
  await expect(graph.invoke({ n: 1 }, { threadId: "x", residency: { regions: ["ap-south-1"] } })).rejects.toMatchObject(
    { code: "ResidencyViolation", details: { filter: "residency" } },
  );
  const unknown = await startCluster(1);
  await expect(unknown.graph.invoke({ n: 1 }, { threadId: "x", residency })).rejects.toMatchObject({
    code: "ResidencyViolation",
  });
});

test("the audit record of a handed-off run lists both workers and the reason, and finishes with its end entry", async () => {
  gate = Promise.withResolvers();
  ran.length = 0;
  const { graph, net, workers, saver, coordinator } = await startCluster(2, {
    slots: 1,
    regions: ["eu-north-1", "eu-west-1"],
  });
  const running = graph.invoke({ n: 1 }, { threadId: "t", runId: "r", residency: "eu" });
  await until(() => ran.includes("two@1"), { timeoutMs: 5_000, what: "the run is in its second step" });
  const owner = workers.findIndex((worker) => worker.active === 1);
  net.endpoints.delete(`w${owner}`);
  net.cuts.get(`w${owner}`)!.abort();
  await running;
  gate.resolve();
  await until(() => workers[owner]!.active === 0, { timeoutMs: 5_000, what: "the zombie stops" });
  await coordinator.close();
  const { entries, ...finding } = (await auditRun(saver, "r"))!;
  const regions = [owner, 1 - owner].map((index) => workers[index]!.info.region);
  expect(finding).toEqual({
    runId: "r",
    status: "succeeded",
    regions,
    guard: "enforce",
    handoffs: 1,
    refusals: 0,
    problems: [],
    reasons: [],
  });
  const [first, second] = [workers[owner]!.id, workers[1 - owner]!.id];
  const rows = entries.map(({ event, worker, attempt, reason, region }) => [event, worker, attempt, reason, region]);
  expect(rows[0]).toEqual(["admitted", "", 1, "", "eu-west-1"]);
  expect(rows).toContainEqual(["dispatched", first, 1, "", regions[0]]);
  expect(rows).toContainEqual(["claimed", first, 1, "guard enforce", regions[0]]);
  expect(rows).toContainEqual(["handed-off", first, 1, "lost", regions[0]]);
  expect(rows).toContainEqual(["claimed", second, 2, "guard enforce", regions[1]]);
  expect(rows.at(-1)).toEqual(["ended", second, 2, "succeeded", regions[1]]);
  expect(JSON.stringify(entries)).not.toContain('"t"');
});

test("the audit record includes the residency rejections of the coordinator and the worker", async () => {
  gate.resolve();
  const { net, workers, saver } = await startCluster(2, { regions: ["us-east-1", "eu-west-1"] });
  const [outside, inside] = workers.map((worker) => worker.info);
  let choices = 0;
  const choose = (): WorkerView => {
    const wanted = choices++ === 0 ? outside : inside;
    return coordinator.workers().find(({ info }) => info.workerId === wanted!.workerId)!;
  };
  const coordinator = new CoordinatorCore({
    ...{ saver, dialer: net, workers: ["w0", "w1"], ports: systemPorts, region: "eu-west-1" },
    strategy: { name: "stubborn", choose },
  });
  closers.push(() => coordinator.close());
  await coordinator.connect();
  await until(() => coordinator.workers().length === 2, { what: "both workers are known" });
  const graph = builder().compile({ name: "g", checkpointer: saver, cluster: { runner: () => coordinator } });
  await graph.invoke({ n: 1 }, { threadId: "t", runId: "r", residency: "eu" });
  const context = { correlationId: "c", residency: { regions: ["eu-west-1"] } };
  const misroutedDispatch = {
    type: "dispatch",
    runId: "r",
    threadId: "t",
    attempt: 1,
    graph: outside!.graphs[0]!,
    events: [],
  } as const;
  expect(() => workers[0]!.take({ ...misroutedDispatch, context })).toThrow(
    expect.objectContaining({ code: "ResidencyViolation" }),
  );
  const rejections = async () => (await auditRun(saver, "r"))!.entries.filter(({ event }) => event === "refused");
  await until(async () => (await rejections()).length === 2, { what: "both rejections are recorded" });
  const { workerId: worker, region } = outside!;
  expect(await rejections()).toMatchObject(["dispatch", "worker"].map((name) => ({ gate: name, worker, region })));
  expect(await auditRun(saver, "r")).toMatchObject({ regions: ["eu-west-1"], refusals: 2, problems: [] });
});

test("the worker checks the residency rule and graph version of every dispatch", async () => {
  const { workers } = await startCluster(1, { regions: ["us-east-1"] });
  const worker = workers[0]!;
  const graph = worker.info.graphs[0]!;
  const base = { type: "dispatch", runId: "r", threadId: "t", attempt: 1, graph, events: [] } as const;
  const context = { correlationId: "c", residency: { regions: ["eu-west-1"] } };
  expect(() => worker.take({ ...base, context })).toThrow(expect.objectContaining({ code: "ResidencyViolation" }));
  expect(() =>
    worker.take({ ...base, context: { correlationId: "c" }, graph: { name: "g", version: "other" } }),
  ).toThrow(expect.objectContaining({ code: "FailedPrecondition" }));
});

test("reports both versions on a graph version mismatch", async () => {
  const { coordinator, saver } = await startCluster(1);
  const other = builder().compile({
    name: "g",
    version: "v9",
    checkpointer: saver,
    cluster: {
      runner: ({ graph }) => {
        coordinator.serve(graph);
        return coordinator;
      },
    },
  });
  await coordinator.connect();
  await until(() => coordinator.workers().length === 1, { timeoutMs: 5_000, what: "the worker is known" });
  const error = await other.invoke({ n: 1 }, { threadId: "t" }).catch((thrown: Error) => thrown);
  const served = builder().plan({ name: "g" }).version;
  expect(error).toEqual(errorWith("FailedPrecondition", {}, "v9", served));
  expect(coordinator.problems().get("w0")).toEqual(
    errorWith("FailedPrecondition", { ours: "v9", theirs: served }, "w0"),
  );
});

test("a full queue rejects a run with a retry-after hint", async () => {
  gate = Promise.withResolvers();
  const { net, saver } = await startCluster(1, { slots: 1 });
  const coordinator = new CoordinatorCore({
    saver,
    dialer: net,
    workers: ["w0"],
    ports: systemPorts,
    queue: { max: 2 },
    takeoverMs: 300,
  });
  closers.push(() => coordinator.close());
  const graph = builder().compile({ name: "g", checkpointer: saver, cluster: { runner: () => coordinator } });
  const first = graph.start({ n: 0 }, { threadId: "t0" }, []);
  await first;
  await until(() => coordinator.queueDepth === 0, { timeoutMs: 5_000, what: "the first run is placed" });
  const others = [
    await graph.start({ n: 1 }, { threadId: "t1" }, []),
    await graph.start({ n: 2 }, { threadId: "t2" }, []),
  ];
  await expect(graph.start({ n: 3 }, { threadId: "t3" }, [])).rejects.toMatchObject({
    code: "ResourceExhausted",
    retryAfterMs: 1_000,
  });
  gate.resolve();
  for (const handle of [await first, ...others]) expect((await handle.end).status).toBe("succeeded");
});

test("P19: a store notification starts a run queued behind another coordinator's run without waiting for a sweep", async () => {
  gate = Promise.withResolvers();
  ran.length = 0;
  const { graph, net, saver } = await startCluster(1);
  const late = new CoordinatorCore({ saver, dialer: net, workers: ["w0"], ports: systemPorts, takeoverMs: 600_000 });
  closers.push(() => late.close());
  const other = builder().compile({ name: "g", checkpointer: saver, cluster: { runner: () => late } });
  const first = graph.invoke({ n: 1 }, { threadId: "t", runId: "r1" });
  await until(() => ran.includes("two@1"), { timeoutMs: 5_000, what: "the first run is in its second step" });
  const second = await other.start({ n: 2 }, { threadId: "t", runId: "r2" }, []);
  expect((await saver.getRun("r2"))?.active).toBe(false);
  gate.resolve();
  await first;
  expect((await second.end).status).toBe("succeeded");
});

test("aborting the signal cancels the run and updates its record", async () => {
  gate = Promise.withResolvers();
  ran.length = 0;
  const { graph, saver } = await startCluster(1);
  const abort = new AbortController();
  const running = graph.invoke({ n: 1 }, { threadId: "t", runId: "r", signal: abort.signal });
  running.catch(() => undefined);
  await until(() => ran.includes("two@1"), { timeoutMs: 5_000, what: "the run is in its second step" });
  abort.abort();
  await expect(running).rejects.toMatchObject({ code: "Cancelled" });
  expect((await saver.getRun("r"))?.state.status).toBe("cancelled");
});

test("fails a run with DataLoss when its worker's private memory store is lost", async () => {
  gate = Promise.withResolvers();
  ran.length = 0;
  const net = new InProcessNetwork();
  const worker = new Worker({ graphs: [builder().plan({ name: "g" })], saver: new MemorySaver(), ports: systemPorts });
  await worker.start();
  net.endpoints.set("w0", worker.endpoint);
  const saver = new MemorySaver();
  const coordinator = new CoordinatorCore({ saver, dialer: net, workers: ["w0"], ports: systemPorts });
  closers.push(() => coordinator.close());
  const graph = builder().compile({ name: "g", checkpointer: saver, cluster: { runner: () => coordinator } });
  const running = graph.invoke({ n: 1 }, { threadId: "t", runId: "r" });
  running.catch(() => undefined);
  await until(() => ran.includes("two@1"), { timeoutMs: 5_000, what: "the run is in its second step" });
  net.endpoints.delete("w0");
  net.cuts.get("w0")!.abort();
  await expect(running).rejects.toMatchObject({ code: "DataLoss", details: { reason: "store-not-shared" } });
  expect((await saver.getRun("r"))?.state.status).toBe("failed");
  gate.resolve();
});

test("reports both stores on a store mismatch", async () => {
  const net = new InProcessNetwork();
  const shared = (store: MemoryStore): MemorySaver =>
    new Proxy(new MemorySaver({ store }), { get: (saver, key) => (key === "shared" ? true : boundMember(saver, key)) });
  const worker = new Worker({ graphs: [], saver: shared(new MemoryStore()), ports: systemPorts });
  await worker.start();
  net.endpoints.set("w0", worker.endpoint);
  const coordinator = new CoordinatorCore({
    saver: shared(new MemoryStore()),
    dialer: net,
    workers: ["w0"],
    ports: systemPorts,
  });
  closers.push(() => coordinator.close());
  await coordinator.connect();
  await until(() => coordinator.problems().has("w0"), { timeoutMs: 5_000, what: "the link is rejected" });
  const storeIds = [(await coordinator.saver.identity()).id, worker.info.store.id];
  await until(() => storeIds.every((id) => coordinator.problems().get("w0")?.message.includes(id)), {
    timeoutMs: 5_000,
    what: "the error names both stores",
  });
});

function boundMember(target: MemorySaver, key: PropertyKey): unknown {
  const value = Reflect.get(target, key, target) as unknown;
  return typeof value === "function" ? value.bind(target) : value;
}
