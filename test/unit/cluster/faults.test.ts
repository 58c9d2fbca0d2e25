/** Regression tests for the coordinator and worker under faults, in virtual time. */
import { expect, test } from "vitest";
import { CoordinatorCore } from "../../../src/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { MemorySaver, systemPorts } from "../../../src/mod.ts";
import type { EventKind } from "../../../src/run/events/run-event.ts";
import type { Dialer, ToCoordinator, WorkerEndpoint, WorkerInfo } from "../../../src/run/worker-protocol.ts";
import { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { collectGarbage } from "../../support/retained-memory.ts";
import { collectEvents, logs, stepsGraph, TestCluster } from "./test-cluster.ts";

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
    packageVersion: "",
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
  const kept = seen.filter((ref) => ref.deref() !== undefined).length;
  await coordinator.close();
  expect(kept).toBeLessThan(10);
});

test("a repeated submit returns the finished run's result after a store error on the first attempt", async () => {
  const stage = new TestCluster(stepsGraph(() => undefined));
  await stage.worker("w");
  const { coordinator } = stage.lead();
  await stage.do((await stage.do(coordinator.start(stage.request()))).end);
  const { coordinator: other, proc } = stage.lead();
  await stage.do(other.connect());
  await stage.until(() => false, 1_000);
  const first = other.start(stage.request()).catch(() => undefined);
  // The failure hits after the record is read and before the result is loaded.
  const saver = stage.world.store.runs.get("r");
  expect(saver?.state.status).toBe("succeeded");
  stage.world.failOnce(proc, "get");
  await stage.do(first);
  const handle = await stage.do(other.start(stage.request()));
  expect((await stage.do(handle.end)).status).toBe("succeeded");
});

test("with a private memory store, a run that ends during a disconnect settles instead of retrying forever", async () => {
  const gate = Promise.withResolvers<void>();
  let began = false;
  const stage = new TestCluster(
    stepsGraph(async (name) => {
      began = true;
      if (name === "three") await gate.promise;
    }),
  );
  await stage.worker("w", { saver: new MemorySaver() });
  const { coordinator } = stage.lead();
  const handle = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => began);
  stage.cut();
  gate.resolve();
  const end = await stage.do(
    handle.end.catch((thrown: AgentmaticError) => thrown),
    120_000,
  );
  expect(end).toBeDefined();
});

test("a run that `execute` rejects for lack of a slot does not stay queued on its thread", async () => {
  const gate = Promise.withResolvers<void>();
  const stage = new TestCluster(stepsGraph(() => gate.promise));
  const { worker } = await stage.worker("w", { slots: 1 });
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
  await stage.until(() => stage.world.store.runs.size === 2, 10_000);
  for (let i = 0; i < 20; i++) await new Promise((resolve) => setTimeout(resolve, 1));
  await stage.until(() => false, 1_000);
  gate.resolve();
  const ends = await stage.do(Promise.all(all));
  expect([...ends].sort()).toEqual(["ResourceExhausted", "succeeded"]);
  const refused = ["a", "b"][ends.indexOf("ResourceExhausted")]!;
  // A rejected run must not execute later.
  expect(stage.world.store.runs.get(refused)?.state.status ?? "absent").not.toBe("queued");
});

test("rejects the handle of a run that is accepted while the coordinator closes", async () => {
  const stage = new TestCluster(stepsGraph(() => new Promise(() => {})));
  await stage.worker("w");
  const { coordinator } = stage.lead();
  await stage.do(coordinator.connect());
  const starting = coordinator.start(stage.request());
  await stage.until(() => stage.world.store.runs.size === 1, 10_000);
  for (let i = 0; i < 100 && stage.world.store.runs.size === 0; i++) {
    await new Promise((resolve) => setTimeout(resolve, 1));
    await stage.until(() => stage.world.store.runs.size === 1, 10);
  }
  await stage.do(Promise.all([coordinator.close(), starting.catch(() => undefined)]));
  const end = starting.then((handle) => handle.end).catch((thrown: AgentmaticError) => thrown);
  expect(await stage.do(end, 10_000)).toMatchObject({ code: "Unavailable" });
});

test("joining a run at a closed coordinator is an error", async () => {
  const stage = new TestCluster(stepsGraph(() => new Promise(() => {})));
  await stage.worker("w");
  const { coordinator } = stage.lead();
  await stage.do(coordinator.start(stage.request()));
  await stage.do(coordinator.close());
  const end = coordinator
    .join("r")
    .then((handle) => handle.end)
    .catch((thrown: AgentmaticError) => thrown);
  expect(await stage.do(end, 10_000)).toMatchObject({ code: "Unavailable" });
});

test("joining an active run delivers each requested event once", async () => {
  const gate = Promise.withResolvers<void>();
  let began = false;
  const stage = new TestCluster(
    stepsGraph(async (name) => {
      if (name !== "two") return;
      began = true;
      await gate.promise;
    }),
  );
  await stage.worker("w");
  const { coordinator } = stage.lead();
  const handle = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => began);
  const events = collectEvents(await stage.do(coordinator.join("r", ["values"])));
  await stage.until(() => false, 100);
  gate.resolve();
  await stage.do(handle.end);
  await stage.until(() => false, 100);
  expect(logs(events).slice(-2)).toEqual(["one,two", "one,two,three"]);
});

test("joining through a second coordinator delivers the requested events while the first is alive", async () => {
  const gate = Promise.withResolvers<void>();
  let began = false;
  const stage = new TestCluster(
    stepsGraph(async (name) => {
      if (name !== "two") return;
      began = true;
      await gate.promise;
    }),
  );
  await stage.worker("w");
  const { coordinator } = stage.lead();
  const handle = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => began);
  const { coordinator: other } = stage.lead();
  const joined = await stage.do(other.join("r", ["values"]));
  const events = collectEvents(joined);
  await stage.until(() => false, 100);
  gate.resolve();
  await stage.do(handle.end);
  await stage.do(joined.end);
  expect(logs(events).slice(-2)).toEqual(["one,two", "one,two,three"]);
});

/** Starts a run with a subscriber and calls `disrupt` during step two. `disrupt` must let the run finish. */
async function gap(
  kinds: readonly EventKind[],
  lasting: (stage: TestCluster, gates: Map<string, () => void>) => Promise<void>,
) {
  const gates = new Map<string, () => void>();
  const stage = new TestCluster(
    stepsGraph(async (name) => {
      await new Promise<void>((resolve) => gates.set(name, resolve));
    }),
  );
  await stage.worker("w");
  const { coordinator } = stage.lead();
  const handle = await stage.do(coordinator.start(stage.request({ events: kinds })));
  const events = collectEvents(handle);
  await stage.until(() => gates.has("one"));
  gates.get("one")!();
  await stage.until(() => gates.has("two"));
  await stage.until(() => false, 50);
  await lasting(stage, gates);
  const end = await stage.do(handle.end);
  await stage.until(() => false, 50);
  return { events, end, stage };
}

test("`values` of commits made while the link was broken are delivered, in order", async () => {
  const { events } = await gap(["values"], async (stage, gates) => {
    stage.cut();
    gates.get("two")!();
    // Commit the next step right after the link reconnects.
    await stage.until(() => gates.has("three"));
    await stage.until(() => stage.world.links.size === 1);
    gates.get("three")!();
  });
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
});

test("delivers all `values` when the run ends during a disconnect", async () => {
  const { events } = await gap(["values"], async (stage, gates) => {
    stage.world.refuse.add("w");
    stage.cut();
    gates.get("two")!();
    await stage.until(() => gates.has("three"));
    gates.get("three")!();
    await stage.until(() => stage.record().status === "succeeded");
    stage.world.refuse.delete("w");
  });
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
});

test("delivers the `values` that a lost worker committed but never sent before those of its successor", async () => {
  let second = false;
  const { events, stage } = await gap(["values"], async (at, gates) => {
    const { proc } = at.world.endpoints.get("w")!;
    at.world.refuse.add("w");
    at.cut();
    gates.get("two")!();
    await at.until(() => gates.has("three"));
    proc.kill();
    gates.delete("three");
    await at.worker("w");
    at.world.refuse.delete("w");
    await at.until(() => gates.has("three"));
    second = true;
    gates.get("three")!();
  });
  expect(second && stage.record().attempt > 1).toBe(true);
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
});

test("retracts the streamed events of an attempt that a drain aborted", async () => {
  let spoke = 0;
  const stage = new TestCluster(
    stepsGraph((name, ctx) => {
      if (name !== "two") return undefined;
      spoke++;
      ctx.stream(`attempt ${ctx.attempt}`);
      return ctx.attempt === 1 ? new Promise(() => {}) : undefined;
    }),
  );
  const { worker } = await stage.worker("w0", { slots: 2 });
  const { coordinator } = stage.lead();
  const handle = await stage.do(coordinator.start(stage.request({ events: ["custom"] })));
  const events = collectEvents(handle);
  await stage.until(() => spoke === 1);
  await stage.worker("w1");
  coordinator.addWorker("w1");
  await stage.until(() => false, 1_000);
  await stage.do(worker.drain(0));
  await stage.do(handle.end);
  await stage.until(() => false, 50);
  expect(events.map(({ kind, attempt }) => `${kind} ${attempt}`)).toEqual(["custom 1", "retract 1", "custom 2"]);
});

test("hands off a run even if an observer throws", async () => {
  let began = 0;
  const stage = new TestCluster(
    stepsGraph((_name, ctx) => {
      began++;
      return ctx.attempt === 1 ? new Promise(() => {}) : undefined;
    }),
  );
  const { proc } = await stage.worker("w0");
  const { coordinator } = stage.lead();
  coordinator.observe(() => {
    throw new Error("observer failed");
  });
  const handle = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => began === 1);
  await stage.worker("w1");
  coordinator.addWorker("w1");
  await stage.until(() => false, 500);
  proc.kill();
  stage.cut();
  expect((await stage.do(handle.end, 30_000)).status).toBe("succeeded");
  expect(stage.record().attempt).toBe(2);
});

test("repeated failed connects do not start additional recovery sweeps", async () => {
  const stage = new TestCluster(stepsGraph(() => undefined));
  let beats = 0;
  const proc = new SimProcess(stage.sim, "coordinator");
  const saver = new Proxy(new MemorySaver({ store: stage.world.store }), {
    get(target, key) {
      if (key === "beat") beats++;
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
    await expect(stage.do(coordinator.connect(), 10)).rejects.toMatchObject({ code: "InvalidArgument" });
  }
  beats = 0;
  await stage.until(() => false, 3_000);
  expect(beats).toBeLessThanOrEqual(7);
  await stage.do(coordinator.close());
  expect(stage.sim.pending()).toEqual([]);
});

test("completes a cancellation when no worker is left", async () => {
  let began = false;
  const stage = new TestCluster(
    stepsGraph(() => {
      began = true;
      return new Promise(() => {});
    }),
  );
  const { proc } = await stage.worker("w");
  const { coordinator } = stage.lead();
  const handle = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => began);
  // The worker dies before it receives the cancellation.
  proc.kill();
  await stage.do(coordinator.cancel("r"));
  stage.cut();
  expect((await stage.do(handle.end, 60_000)).status).toBe("cancelled");
});

test("dead-letters a run that freezes every worker it reaches", async () => {
  const stage = new TestCluster(
    stepsGraph((_name, ctx) => {
      // Simulates an infinite loop.
      stage.world.endpoints.get(String(ctx.config.process))!.proc.pause();
      return new Promise(() => {});
    }),
  );
  for (let i = 0; i < 8; i++) await stage.worker(`w${i}`, { config: { process: `w${i}` } });
  const { coordinator } = stage.lead();
  const handle = await stage.do(coordinator.start(stage.request({ maxAttempts: 3 })));
  expect((await stage.do(handle.end, 120_000)).status).toBe("dead");
  const frozen = [...stage.world.endpoints.values()].filter(({ proc }) => proc.paused).length;
  // The first attempt commits the input, which is progress.
  expect(frozen).toBeLessThanOrEqual(4);
});

test("a coordinator that resumes from a pause does not reassign a run that its successor dispatched", async () => {
  const gates = { x: Promise.withResolvers<void>(), r: Promise.withResolvers<void>() };
  const begun: string[] = [];
  const stage = new TestCluster(
    stepsGraph(async (name, { runId }) => {
      begun.push(`${runId} ${name}`);
      await gates[runId as keyof typeof gates].promise;
    }),
  );
  await stage.worker("a", { slots: 1 });
  const first = stage.lead();
  const x = await stage.do(first.coordinator.start(stage.request({ runId: "x", threadId: "x" })));
  await stage.until(() => begun.includes("x one"));
  const r = await stage.do(first.coordinator.start(stage.request()));
  first.proc.pause();

  const b = await stage.worker("b", { slots: 1 });
  const second = stage.lead();
  await stage.do(second.coordinator.connect());
  expect(await stage.until(() => begun.includes("r one"))).toBe(true);
  // The paused coordinator resumes with the run still in its queue and a free slot for it.
  gates.x.resolve();
  first.proc.resume();
  await stage.do(x.end);
  await stage.until(() => false, 5_000);
  expect(stage.record()).toMatchObject({ status: "running", attempt: 2, owner: b.worker.id });
  gates.r.resolve();
  expect((await stage.do(r.end)).status).toBe("succeeded");
  expect(begun.filter((line) => line.startsWith("r"))).toEqual(["r one", "r two", "r three"]);
});
