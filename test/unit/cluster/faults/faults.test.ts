/** Regression tests for the coordinator and worker under faults, in virtual time. */
import { expect, test } from "vitest";
import { CoordinatorCore } from "../../../../src/cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { EventKind } from "../../../../src/run/events/run-event.ts";
import type { Dialer, ToCoordinator, WorkerEndpoint, WorkerInfo } from "../../../../src/run/worker-protocol-types.ts";
import { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { collectGarbage } from "../../../support/measure/retained-memory.ts";
import { collectEvents, logs, stepsGraph, TestCluster } from "../test-cluster.ts";

test("a link does not retain the frames that it has delivered", async () => {
  const seen: WeakRef<Uint8Array>[] = [];
  const passed = Promise.withResolvers<void>();
  const worker: WorkerInfo = {
    workerId: "w",
    name: "",
    region: "",
    labels: {},
    slots: 1,
    graphs: [],
    store: { id: "s", kind: "memory", zone: "", region: "", shared: false },
    packageVersion: "0.7.0",
    heartbeatMs: 1_000,
  };
  const endpoint: WorkerEndpoint = {
    describe: async () => ({ worker, draining: false }),
    async *link(_inbound, signal): AsyncGenerator<ToCoordinator> {
      yield { type: "welcome", worker };
      for (let i = 0; i < 200; i++) {
        const data = new Uint8Array(10_000);
        seen.push(new WeakRef(data));
        const event = {
          runId: "r",
          kind: "custom",
          epoch: 1,
          attempt: 1,
          seq: 0,
          ns: "",
          node: "",
          taskId: "",
          data,
        } as const;
        yield { type: "events", events: [event] };
      }
      passed.resolve();
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
    },
    execute: () => {
      throw new Error("execute() is not used in this test");
    },
  };
  const dialer: Dialer = { dial: () => ({ ...endpoint, close: async () => {} }) };
  const coordinator = new CoordinatorCore({ saver: new MemorySaver(), dialer, workers: ["w"], ports: systemPorts });
  await coordinator.connect();
  await passed.promise;
  await collectGarbage();
  const retained = seen.filter((ref) => ref.deref() !== undefined).length;
  await coordinator.close();
  expect(retained).toBeLessThan(10);
});

test("a repeated submit returns the finished run's result after a store error on the first attempt", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle((await cluster.settle(coordinator.start(cluster.request()))).end);
  const { coordinator: other, proc } = cluster.addCoordinator();
  await cluster.settle(other.connect());
  await cluster.advance(1_000);
  const first = other.start(cluster.request()).catch(() => undefined);
  // The failure hits after the record is read and before the result is loaded.
  expect(cluster.runState().status).toBe("succeeded");
  cluster.world.failOnce(proc, "get");
  await cluster.settle(first);
  const handle = await cluster.settle(other.start(cluster.request()));
  expect((await cluster.settle(handle.end)).status).toBe("succeeded");
});

test("with a private memory store, a run that ends during a disconnect settles instead of retrying forever", async () => {
  const gate = Promise.withResolvers<void>();
  let began = false;
  const cluster = new TestCluster(
    stepsGraph(async (name) => {
      began = true;
      if (name === "three") await gate.promise;
    }),
  );
  await cluster.addWorker("w", { saver: new MemorySaver() });
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => began);
  cluster.cutLinks();
  gate.resolve();
  const end = await cluster.settle(
    handle.end.catch((thrown: AgentmaticError) => thrown),
    120_000,
  );
  expect(end).toBeDefined();
});

test("a run that `execute` rejects for lack of a slot does not stay queued on its thread", async () => {
  const gate = Promise.withResolvers<void>();
  const cluster = new TestCluster(stepsGraph(() => gate.promise));
  const { worker } = await cluster.addWorker("w", { slots: 1 });
  const call = async (runId: string) => {
    const run = {
      type: "new",
      runId,
      threadId: `thread of ${runId}`,
      graph: "steps",
      input: {},
      context: { correlationId: "" },
      maxSteps: 0,
      events: [],
    } as const;
    let status = "";
    for await (const frame of worker.endpoint.execute(run, new AbortController().signal)) {
      if (frame.type === "end") status = frame.status;
    }
    return status;
  };
  const all = ["a", "b"].map((runId) => call(runId).catch((thrown: AgentmaticError) => thrown.code));
  // The gate holds the accepted run, so the first call to settle is the rejected one.
  await cluster.settle(Promise.race(all));
  await cluster.advance(1_000);
  gate.resolve();
  const ends = await cluster.settle(Promise.all(all));
  expect([...ends].sort()).toEqual(["ResourceExhausted", "succeeded"]);
  const rejected = ["a", "b"][ends.indexOf("ResourceExhausted")]!;
  // A rejected run must not execute later.
  expect(cluster.world.store.runs.get(rejected)?.state.status ?? "absent").not.toBe("queued");
});

test("rejects the handle of a run that is accepted while the coordinator closes", async () => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.connect());
  const starting = coordinator.start(cluster.request());
  expect(await cluster.until(() => cluster.world.store.runs.size === 1, 10_000)).toBe(true);
  await cluster.settle(Promise.all([coordinator.close(), starting.catch(() => undefined)]));
  const end = starting.then((handle) => handle.end).catch((thrown: AgentmaticError) => thrown);
  expect(await cluster.settle(end, 10_000)).toMatchObject({ code: "Unavailable" });
});

test("joining a run at a closed coordinator is an error", async () => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.start(cluster.request()));
  await cluster.settle(coordinator.close());
  const end = coordinator
    .join("r")
    .then((handle) => handle.end)
    .catch((thrown: AgentmaticError) => thrown);
  expect(await cluster.settle(end, 10_000)).toMatchObject({ code: "Unavailable" });
});

test("joining an active run delivers each requested event once", async () => {
  const gate = Promise.withResolvers<void>();
  let began = false;
  const cluster = new TestCluster(
    stepsGraph(async (name) => {
      if (name !== "two") return;
      began = true;
      await gate.promise;
    }),
  );
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => began);
  const events = collectEvents(await cluster.settle(coordinator.join("r", ["values"])));
  await cluster.advance(100);
  gate.resolve();
  await cluster.settle(handle.end);
  await cluster.advance(100);
  expect(logs(events).slice(-2)).toEqual(["one,two", "one,two,three"]);
});

test("joining through a second coordinator delivers the requested events while the first is alive", async () => {
  const gate = Promise.withResolvers<void>();
  let began = false;
  const cluster = new TestCluster(
    stepsGraph(async (name) => {
      if (name !== "two") return;
      began = true;
      await gate.promise;
    }),
  );
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => began);
  const { coordinator: other } = cluster.addCoordinator();
  const joined = await cluster.settle(other.join("r", ["values"]));
  const events = collectEvents(joined);
  await cluster.advance(100);
  gate.resolve();
  await cluster.settle(handle.end);
  await cluster.settle(joined.end);
  expect(logs(events).slice(-2)).toEqual(["one,two", "one,two,three"]);
});

/** Starts a run with a subscriber and calls `disrupt` during step two. `disrupt` must let the run finish. */
async function runWithDisruption(
  kinds: readonly EventKind[],
  disrupt: (cluster: TestCluster, gates: Map<string, () => void>) => Promise<void>,
) {
  const gates = new Map<string, () => void>();
  const cluster = new TestCluster(
    stepsGraph(async (name) => {
      await new Promise<void>((resolve) => gates.set(name, resolve));
    }),
  );
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request({ events: kinds })));
  const events = collectEvents(handle);
  await cluster.until(() => gates.has("one"));
  gates.get("one")!();
  await cluster.until(() => gates.has("two"));
  await cluster.advance(50);
  await disrupt(cluster, gates);
  const end = await cluster.settle(handle.end);
  await cluster.advance(50);
  return { events, end, cluster };
}

test("`values` of commits made while the link was broken are delivered, in order", async () => {
  const { events } = await runWithDisruption(["values"], async (cluster, gates) => {
    cluster.cutLinks();
    gates.get("two")!();
    // Commit the next step right after the link reconnects.
    await cluster.until(() => gates.has("three"));
    await cluster.until(() => cluster.world.links.size === 1);
    gates.get("three")!();
  });
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
});

test("delivers all `values` when the run ends during a disconnect", async () => {
  const { events } = await runWithDisruption(["values"], async (cluster, gates) => {
    cluster.world.unreachable.add("w");
    cluster.cutLinks();
    gates.get("two")!();
    await cluster.until(() => gates.has("three"));
    gates.get("three")!();
    await cluster.until(() => cluster.runState().status === "succeeded");
    cluster.world.unreachable.delete("w");
  });
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
});

test("delivers the `values` that a lost worker committed but never sent before those of its successor", async () => {
  let second = false;
  const { events, cluster } = await runWithDisruption(["values"], async (cluster, gates) => {
    const { proc } = cluster.world.endpoints.get("w")!;
    cluster.world.unreachable.add("w");
    cluster.cutLinks();
    gates.get("two")!();
    await cluster.until(() => gates.has("three"));
    proc.kill();
    gates.delete("three");
    await cluster.addWorker("w");
    cluster.world.unreachable.delete("w");
    await cluster.until(() => gates.has("three"));
    second = true;
    gates.get("three")!();
  });
  expect(second && cluster.runState().attempt > 1).toBe(true);
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
});

test("retracts the streamed events of an attempt that a drain aborted", async () => {
  let streamed = 0;
  const cluster = new TestCluster(
    stepsGraph((name, ctx) => {
      if (name !== "two") return undefined;
      streamed++;
      ctx.stream(`attempt ${ctx.attempt}`);
      return ctx.attempt === 1 ? new Promise(() => {}) : undefined;
    }),
  );
  const { worker } = await cluster.addWorker("w0", { slots: 2 });
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request({ events: ["custom"] })));
  const events = collectEvents(handle);
  await cluster.until(() => streamed === 1);
  await cluster.addWorker("w1");
  coordinator.addWorker("w1");
  await cluster.advance(1_000);
  await cluster.settle(worker.drain(0));
  await cluster.settle(handle.end);
  await cluster.advance(50);
  expect(events.map(({ kind, attempt }) => `${kind} ${attempt}`)).toEqual(["custom 1", "retract 1", "custom 2"]);
});

/** Starts a run whose first attempt never finishes its first step. */
async function startStuckRun() {
  const cluster = new TestCluster(stepsGraph((_name, ctx) => ctx.attempt === 1 && new Promise(() => {})));
  const { worker, proc: workerProcess } = await cluster.addWorker("w0");
  const { coordinator, proc: coordinatorProcess } = cluster.addCoordinator();
  await cluster.settle(coordinator.start(cluster.request()));
  await cluster.advance(1_000);
  return { cluster, worker, processes: [workerProcess, coordinatorProcess] };
}

test("a draining worker keeps a running step until the drain timeout", async () => {
  const { cluster, worker } = await startStuckRun();
  const drained = worker.drain(10_000);
  await cluster.advance(9_900);
  expect(cluster.runState()).toMatchObject({ status: "running", history: [] });
  await cluster.settle(drained, 2_000);
  await cluster.advance(1_000);
  expect(cluster.runState().history).toMatchObject([{ reason: "drained" }]);
});

test("a new coordinator observes an expired lease for the whole takeover timeout before it recovers the run", async () => {
  const { cluster, processes } = await startStuckRun();
  for (const proc of processes) proc.kill();
  await cluster.addWorker("w1");
  await cluster.advance(30_000);
  const { coordinator } = cluster.addCoordinator({ takeoverMs: 6_000 });
  const connected = coordinator.connect();
  await cluster.advance(5_900);
  expect(cluster.runState()).toMatchObject({ attempt: 1, history: [] });
  await cluster.settle(connected);
  expect(await cluster.until(() => cluster.runState().status === "succeeded")).toBe(true);
});

test("hands off a run even if an observer throws", async () => {
  let began = 0;
  const cluster = new TestCluster(
    stepsGraph((_name, ctx) => {
      began++;
      return ctx.attempt === 1 ? new Promise(() => {}) : undefined;
    }),
  );
  const { proc } = await cluster.addWorker("w0");
  const { coordinator } = cluster.addCoordinator();
  coordinator.observe(() => {
    throw new Error("observer failed");
  });
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => began === 1);
  await cluster.addWorker("w1");
  coordinator.addWorker("w1");
  await cluster.advance(500);
  proc.kill();
  cluster.cutLinks();
  expect((await cluster.settle(handle.end, 30_000)).status).toBe("succeeded");
  expect(cluster.runState().attempt).toBe(2);
});

test("repeated failed connects do not start additional recovery sweeps", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  let heartbeats = 0;
  const proc = new SimProcess(cluster.sim, "coordinator");
  const saver = new Proxy(new MemorySaver({ store: cluster.world.store }), {
    get(target, key) {
      if (key === "beat") heartbeats++;
      const value = Reflect.get(target, key, target) as unknown;
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
  const dialer: Dialer = {
    dial: () => {
      throw new AgentmaticError("InvalidArgument", "address: has no port");
    },
  };
  const coordinator = new CoordinatorCore({ saver, dialer, workers: ["w"], ports: proc.ports, takeoverMs: 3_000 });
  for (let i = 0; i < 20; i++) {
    await expect(cluster.settle(coordinator.connect(), 10)).rejects.toMatchObject({ code: "InvalidArgument" });
  }
  heartbeats = 0;
  await cluster.advance(3_000);
  expect(heartbeats).toBeLessThanOrEqual(7);
  await cluster.settle(coordinator.close());
  expect(cluster.sim.pending()).toEqual([]);
});

test("completes a cancellation when no worker is left", async () => {
  let began = false;
  const cluster = new TestCluster(
    stepsGraph(() => {
      began = true;
      return new Promise(() => {});
    }),
  );
  const { proc } = await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => began);
  // The worker dies before it receives the cancellation.
  proc.kill();
  await cluster.settle(coordinator.cancel("r"));
  cluster.cutLinks();
  expect((await cluster.settle(handle.end, 60_000)).status).toBe("cancelled");
});

test("dead-letters a run that freezes every worker it reaches", async () => {
  const cluster = new TestCluster(
    stepsGraph((_name, ctx) => {
      // Simulates an infinite loop.
      cluster.world.endpoints.get(String(ctx.config.process))!.proc.pause();
      return new Promise(() => {});
    }),
  );
  for (let i = 0; i < 8; i++) await cluster.addWorker(`w${i}`, { config: { process: `w${i}` } });
  const { coordinator } = cluster.addCoordinator();
  const handle = await cluster.settle(coordinator.start(cluster.request({ maxAttempts: 3 })));
  expect((await cluster.settle(handle.end, 120_000)).status).toBe("dead");
  const frozen = [...cluster.world.endpoints.values()].filter(({ proc }) => proc.paused).length;
  // The first attempt commits the input, which is progress.
  expect(frozen).toBeLessThanOrEqual(4);
});

test("a coordinator that resumes from a pause does not reassign a run that its successor dispatched", async () => {
  const gates = { x: Promise.withResolvers<void>(), r: Promise.withResolvers<void>() };
  const started: string[] = [];
  const cluster = new TestCluster(
    stepsGraph(async (name, { runId }) => {
      started.push(`${runId} ${name}`);
      await gates[runId as keyof typeof gates].promise;
    }),
  );
  await cluster.addWorker("a", { slots: 1 });
  const first = cluster.addCoordinator();
  const x = await cluster.settle(first.coordinator.start(cluster.request({ runId: "x", threadId: "x" })));
  await cluster.until(() => started.includes("x one"));
  const r = await cluster.settle(first.coordinator.start(cluster.request()));
  first.proc.pause();

  const b = await cluster.addWorker("b", { slots: 1 });
  const second = cluster.addCoordinator();
  await cluster.settle(second.coordinator.connect());
  expect(await cluster.until(() => started.includes("r one"))).toBe(true);
  // The paused coordinator resumes with the run still in its queue and a free slot for it.
  gates.x.resolve();
  first.proc.resume();
  await cluster.settle(x.end);
  await cluster.advance(5_000);
  expect(cluster.runState()).toMatchObject({ status: "running", attempt: 2, owner: b.worker.id });
  gates.r.resolve();
  expect((await cluster.settle(r.end)).status).toBe("succeeded");
  expect(started.filter((line) => line.startsWith("r"))).toEqual(["r one", "r two", "r three"]);
});
