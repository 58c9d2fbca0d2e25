// @isolate It measures the process's memory.
/** Regression tests for interactions between coordinators, workers and callers. */
import { expect, test, vi } from "vitest";
import type { Worker } from "../../../src/cluster/worker/worker.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { Annotation, Command, MemorySaver, Send, START, StateGraph } from "../../../src/mod.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { ReadCounter } from "../../support/measure/read-counter.ts";
import { collectGarbage, retainedMemory } from "../../support/measure/retained-memory.ts";
import { until } from "../../support/wait.ts";
import { collectEvents, listChannel, newRun, stepsGraph, TestCluster } from "./test-cluster.ts";

const codeOf = (thrown: AgentmaticError) => thrown.code;

test("enforces the queue limit under concurrent submits", async () => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  await cluster.addWorker("w", { slots: 1 });
  const { coordinator } = cluster.addCoordinator({ queue: { max: 5 } });
  await cluster.settle(coordinator.connect());
  const pending = Array.from({ length: 50 }, (_, i) =>
    coordinator.start(cluster.request({ runId: `r${i}`, threadId: `t${i}` })).then(() => "accepted", codeOf),
  );
  const outcomes = await cluster.settle(Promise.all(pending));
  // Five runs fit in the queue and one in the worker's slot.
  expect(outcomes.filter((answer) => answer === "accepted").length).toBeLessThanOrEqual(6);
});

test("counts runs that wait for their thread toward the queue limit", async () => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  await cluster.addWorker("w", { slots: 4 });
  const { coordinator } = cluster.addCoordinator({ queue: { max: 5 } });
  const outcomes: string[] = [];
  for (let i = 0; i < 20; i++) {
    const pending = coordinator.start(cluster.request({ runId: `r${i}` })).then(() => "accepted", codeOf);
    outcomes.push(await cluster.settle(pending));
  }
  expect(outcomes.filter((answer) => answer === "accepted").length).toBeLessThanOrEqual(6);
});

test("rejects a repeated runId with a different residency rule", async () => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.start(cluster.request()));
  const stricter = cluster.request({ context: { residency: { regions: ["eu-west-1"] } } });
  const answer = await cluster.settle(coordinator.start(stricter).then(() => "accepted", codeOf));
  expect(["AlreadyExists", "ResidencyViolation"]).toContain(answer);
});

test("an `updates` subscriber either receives the events missed during a disconnect or gets an error", async () => {
  const gates = new Map<string, () => void>();
  const cluster = new TestCluster(
    stepsGraph(async (name) => {
      await new Promise<void>((resolve) => gates.set(name, resolve));
    }),
  );
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request({ events: ["updates"] })));
  const nodes: string[] = [];
  let streamError: unknown;
  void (async () => {
    for await (const event of handle.events) nodes.push(event.node);
  })().catch((thrown) => {
    streamError = thrown;
  });
  await cluster.until(() => gates.has("one"));
  gates.get("one")!();
  await cluster.until(() => gates.has("two"));
  cluster.world.unreachable.add("w");
  cluster.cutLinks();
  gates.get("two")!();
  await cluster.until(() => gates.has("three"));
  cluster.world.unreachable.delete("w");
  await cluster.until(() => cluster.world.links.size === 1);
  await cluster.advance(100);
  gates.get("three")!();
  await cluster.settle(handle.end);
  await cluster.advance(100);
  if (streamError === undefined) expect(nodes).toEqual(["one", "two", "three"]);
});

test("a coordinator with a long heartbeatTimeoutMs keeps its idle links alive", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator({ heartbeatTimeoutMs: 300_000 });
  await cluster.settle(coordinator.connect());
  let reconnects = 0;
  coordinator.observe((event) => {
    if (event.type === "worker-up") reconnects++;
  });
  await cluster.advance(120_000);
  expect(reconnects).toBe(0);
});

test("a closed coordinator leaves no timer behind", async () => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  const { worker } = await cluster.addWorker("w", { slots: 1 });
  const { coordinator, proc } = cluster.addCoordinator();
  await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => worker.active === 1);
  // The store outage leaves the coordinator with a pending backoff timer.
  cluster.world.outage(proc, 600_000);
  cluster.world.unreachable.add("w");
  cluster.cutLinks();
  await cluster.advance(5_000);
  await cluster.settle(coordinator.close());
  await cluster.advance(10);
  expect(cluster.sim.pending().filter((owner) => owner === "coordinator")).toEqual([]);
});

test("a coordinator that lost a takeover race does not keep polling the runs", async () => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  await cluster.addWorker("w", { slots: 60 });
  const { coordinator, proc } = cluster.addCoordinator();
  for (let i = 0; i < 50; i++)
    await cluster.settle(coordinator.start(cluster.request({ runId: `r${i}`, threadId: `t${i}` })));
  const others = [cluster.addCoordinator(), cluster.addCoordinator()];
  for (const other of others) void other.coordinator.connect();
  await cluster.advance(2_000);
  proc.kill();
  await cluster.advance(20_000);
  let reads = 0;
  cluster.world.onCall = (_proc, key) => {
    if (key === "getRun") reads++;
  };
  await cluster.advance(5_000);
  expect(reads).toBeLessThan(50);
});

test("resuming takes linear work in the number of pending writes", async () => {
  const countReads = async (count: number): Promise<number> => {
    const checkpointer = new MemorySaver();
    let fails = true;
    const failed = Promise.withResolvers<void>();
    let ran = 0;
    const graph = new StateGraph({ n: Annotation<number, number>({ reducer: (a, b) => a + b, default: () => 0 }) })
      .addNode("work", async (item: number) => {
        if (++ran === count) failed.resolve();
        if (!fails || item > 0) return { n: 1 };
        await failed.promise;
        const othersAreStored = async () => (await checkpointer.get("t", ""))?.writes.length === count - 1;
        await until(othersAreStored, { what: "the other tasks' pending writes", timeoutMs: 30_000 });
        throw new Error("one fails");
      })
      .addConditionalEdges(START, () => Array.from({ length: count }, (_, item) => new Send("work", item)), ["work"])
      .compile({ checkpointer });
    await expect(graph.invoke({}, { threadId: "t" })).rejects.toMatchObject({ code: "NodeFailed" });
    fails = false;
    const counter = new ReadCounter();
    const get = checkpointer.get.bind(checkpointer);
    vi.spyOn(checkpointer, "get").mockImplementation(async (...args) => {
      const stored = await get(...args);
      return stored && { ...stored, writes: stored.writes.map((write) => counter.watch(write)) };
    });
    expect(await graph.invoke(null, { threadId: "t" })).toEqual({ n: count });
    expect(ran).toBe(count + 1);
    return counter.reads;
  };
  // Searching the writes once per task would give a ratio of 100.
  expect((await countReads(1_000)) / (await countReads(100))).toBeLessThan(15);
});

function interruptingGraph() {
  const keys: string[] = [];
  const graph = new StateGraph({ log: listChannel() })
    .addNode("ask", (_s, ctx) => {
      keys.push(ctx.idempotencyKey);
      return { log: [ctx.interrupt<string>("well?")] };
    })
    .addEdge(START, "ask")
    .compile({ checkpointer: new MemorySaver() });
  return { graph, keys };
}

test("resumes an interrupt that a fork raised again", async () => {
  const { graph } = interruptingGraph();
  await graph.invoke({}, { threadId: "t" });
  const pending = await graph.getState({ threadId: "t" });
  await graph.invoke(new Command({ resume: "yes" }), { threadId: "t" });
  const fork = await graph.invoke(null, { threadId: "t", checkpointId: pending!.checkpointId });
  expect(fork.__interrupt__).toHaveLength(1);
  expect((await graph.getState({ threadId: "t" }))?.interrupts).toHaveLength(1);
  expect((await graph.invoke(new Command({ resume: "no" }), { threadId: "t" })).log).toEqual(["no"]);
});

test("resuming from the latest checkpoint by ID does not fork or repeat finished tasks", async () => {
  let ran = 0;
  const graph = new StateGraph({ log: listChannel() })
    .addNode("ask", (_s, ctx) => ({ log: [ctx.interrupt<string>("well?")] }))
    .addNode("pay", () => {
      ran++;
      return { log: ["paid"] };
    })
    .addEdge(START, "ask")
    .addEdge(START, "pay")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, { threadId: "t" });
  const pending = await graph.getState({ threadId: "t" });
  const answer = { threadId: "t", checkpointId: pending!.checkpointId };
  expect((await graph.invoke(new Command({ resume: "yes" }), answer)).log).toEqual(["yes", "paid"]);
  expect(ran).toBe(1);
});

test("a fork gives its repeated tasks new idempotency keys", async () => {
  const { graph, keys } = interruptingGraph();
  await graph.invoke({}, { threadId: "t" });
  const pending = await graph.getState({ threadId: "t" });
  await graph.invoke(new Command({ resume: "yes" }), { threadId: "t" });
  // The interrupt and its resume belong to the same superstep, so they share a key.
  expect(keys[1]).toBe(keys[0]);
  await graph.invoke(new Command({ resume: "no" }), { threadId: "t", checkpointId: pending!.checkpointId });
  expect(keys[2]).not.toBe(keys[0]);
});

test("the coordinator and worker release the memory of finished runs", async () => {
  const signals: WeakRef<AbortSignal>[] = [];
  const cluster = new TestCluster(
    stepsGraph((_name, ctx) => {
      signals.push(new WeakRef(ctx.signal));
    }),
  );
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  const channels: WeakRef<object>[] = [];
  const run = async (i: number) => {
    const request = cluster.request({ runId: `r${i}`, threadId: `t${i}`, events: ["values"], input: encodeValue({}) });
    const handle = await coordinator.start(request, new AbortController().signal);
    channels.push(new WeakRef(handle.events as object));
    collectEvents(handle);
    await handle.end;
  };
  for (let i = 0; i < 100; i++) await cluster.settle(run(i));
  await cluster.advance(10_000);
  await collectGarbage();
  expect(signals.filter((ref) => ref.deref()).length).toBeLessThan(15);
  expect(channels.filter((ref) => ref.deref()).length).toBeLessThan(5);
});

test("stops retrying a run whose commits always fail", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  const { proc } = await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  let claims = 0;
  cluster.world.onCall = (caller, key) => {
    if (caller === proc && key === "claim") claims++;
    // Simulates a permanent store error, such as corruption or a value that cannot be stored.
    if (caller === proc && key === "commit") throw new AgentmaticError("DataLoss", "the thread's rows are damaged");
  };
  const handle = await cluster.settle(coordinator.start(cluster.request({ maxAttempts: 3 })));
  await cluster.settle(handle.end, 300_000).catch(() => undefined);
  expect(claims).toBeLessThan(20);
});

/** Executes a run directly on a worker, and returns its final status or the error code. */
async function execute(
  worker: Worker,
  runId: string,
  signal: AbortSignal = new AbortController().signal,
): Promise<string> {
  try {
    for await (const frame of worker.endpoint.execute(newRun(runId), signal)) {
      if (frame.type === "end") return frame.status;
    }
    return "nothing";
  } catch (thrown) {
    return AgentmaticError.from(thrown).code;
  }
}

test("returns the stored result when a client repeats the runId of a finished run", async () => {
  let ran = 0;
  const cluster = new TestCluster(stepsGraph(() => void ran++));
  const { worker } = await cluster.addWorker("w");
  expect(await cluster.settle(execute(worker, "r"))).toBe("succeeded");
  expect(await cluster.settle(execute(worker, "r"))).toBe("succeeded");
  expect(ran).toBe(3);
});

test("repeating a runId on a second worker does not take the run from the first", async () => {
  const gate = Promise.withResolvers<void>();
  const ran: string[] = [];
  const cluster = new TestCluster(
    stepsGraph(async (name, ctx) => {
      ran.push(`${name} ${ctx.epoch}`);
      await gate.promise;
    }),
  );
  const { worker: first } = await cluster.addWorker("w0");
  const { worker: second } = await cluster.addWorker("w1");
  const running = execute(first, "r");
  await cluster.settle(until(() => ran.length === 1, { what: "the first step" }));
  const again = execute(second, "r");
  await cluster.advance(2_000);
  gate.resolve();
  expect(await cluster.settle(running)).toBe("succeeded");
  expect(["succeeded", "AlreadyExists", "ThreadBusy", "Unavailable"]).toContain(await cluster.settle(again));
  expect(ran).toEqual(["one 1", "two 1", "three 1"]);
});

test("a direct call to a worker does not execute a run that is queued at a coordinator", async () => {
  let ran = 0;
  const cluster = new TestCluster(stepsGraph(() => void ran++));
  const { worker } = await cluster.addWorker("w0");
  // The run stays queued because the coordinator cannot reach the worker.
  cluster.world.unreachable.add("w0");
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  const answer = await cluster.settle(execute(worker, "r"));
  await cluster.advance(500);
  cluster.world.unreachable.delete("w0");
  expect((await cluster.settle(handle.end)).status).toBe("succeeded");
  expect(["AlreadyExists", "ThreadBusy", "Unavailable"]).toContain(answer);
  expect(ran).toBe(3);
});

test("limits the events buffered within a step for a stalled coordinator", async () => {
  let hasStreamed = false;
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (_name, ctx) => {
      for (let i = 0; i < 4_500; i++) {
        ctx.stream("x".repeat(20_000));
        await cluster.sim.sleep(1);
      }
      hasStreamed = true;
      await new Promise(() => {});
    }),
  );
  const { worker } = await cluster.addWorker("w");
  const { coordinator, proc } = cluster.addCoordinator();
  await cluster.settle(coordinator.start(cluster.request({ events: ["custom"] })));
  await cluster.until(() => worker.active === 1);
  const before = (await retainedMemory()).arrayBuffers;
  proc.pause();
  await cluster.until(() => hasStreamed);
  const retainedBytes = (await retainedMemory()).arrayBuffers - before;
  expect(retainedBytes).toBeLessThan(50_000_000);
});

test("a second caller's disconnect does not cancel the run for the first", async () => {
  const gate = Promise.withResolvers<void>();
  let began = false;
  const cluster = new TestCluster(
    stepsGraph(async () => {
      began = true;
      await gate.promise;
    }),
  );
  const { worker } = await cluster.addWorker("w");
  const running = execute(worker, "r");
  await cluster.settle(until(() => began, { what: "the first step" }));
  const disconnect = new AbortController();
  const again = execute(worker, "r", disconnect.signal);
  await cluster.advance(1_000);
  disconnect.abort();
  await cluster.advance(100);
  gate.resolve();
  expect(await cluster.settle(running)).toBe("succeeded");
  await cluster.settle(again);
});

test("dead-letters a directly executed run that keeps crashing its workers", async () => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  let claims = 0;
  cluster.world.onCall = (_proc, key) => {
    if (key === "claim") claims++;
  };
  const dead = () => cluster.world.store.runs.get("r")?.state.status === "dead";
  for (let i = 0; i < 12 && !dead(); i++) {
    const { worker, proc } = await cluster.addWorker(`w${i}`);
    const before = claims;
    const call = execute(worker, "r");
    await cluster.settle(
      until(() => claims > before || dead(), { what: "the next worker to claim the run", timeoutMs: 20_000 }),
    );
    await cluster.advance(100);
    proc.kill();
    void call;
  }
  // The default is five attempts, plus the first, which makes progress by committing the input.
  expect(claims).toBeLessThanOrEqual(6);
  expect(cluster.runState().status).toBe("dead");
});

test("a closed coordinator does not connect to an added worker", async () => {
  const cluster = new TestCluster(stepsGraph(() => {}));
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator({ workers: [] });
  await cluster.settle(coordinator.connect());
  await cluster.settle(coordinator.close());
  coordinator.addWorker("w");
  await cluster.advance(1_000);
  expect(coordinator.workers()).toEqual([]);
});
