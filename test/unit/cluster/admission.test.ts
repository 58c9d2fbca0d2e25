/** Tests the coordinator's queue: dispatch order, rejections, and their survival of a takeover. */
import { expect, test } from "vitest";
import { MetricsSampler } from "../../../adapters/host/telemetry/metrics-sampler.ts";
import type { AgentmaticError } from "../../../src/errors.ts";
import type { RunRequest } from "../../../src/run/runner-interface.ts";
import type { Metrics } from "../../../src/run/telemetry/metrics/metrics-interface.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

/** Starts a worker with one slot. `order` lists the runs as they begin, and each run takes `stepMs`. */
async function singleSlotCluster(stepMs: number): Promise<{ cluster: TestCluster; order: string[] }> {
  const order: string[] = [];
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (name, ctx) => {
      if (name !== "one") return;
      order.push(ctx.runId);
      await cluster.sim.sleep(stepMs);
    }),
  );
  await cluster.addWorker("w", { slots: 1 });
  return { cluster, order };
}

const run = (runId: string, fields: Partial<RunRequest> = {}) => ({ runId, threadId: `t-${runId}`, ...fields });

test("dispatches by priority and alternates between keys, also after a coordinator takeover", async () => {
  for (const takeover of [false, true]) {
    const { cluster, order } = await singleSlotCluster(takeover ? 20_000 : 100);
    const { coordinator, proc } = cluster.addCoordinator();
    await cluster.settle(coordinator.start(cluster.request(run("first"))));
    await cluster.until(() => order.length === 1);
    for (let i = 0; i < 4; i++) {
      await cluster.settle(coordinator.start(cluster.request(run(`a${i}`, { context: { caller: "a" } }))));
    }
    // An explicit key takes precedence over the caller.
    await cluster.settle(coordinator.start(cluster.request(run("b0", { key: "b", context: { caller: "a" } }))));
    await cluster.settle(coordinator.start(cluster.request(run("low", { key: "c", priority: "low" }))));
    await cluster.settle(coordinator.start(cluster.request(run("urgent", { key: "a", priority: "high" }))));
    if (takeover) {
      proc.kill();
      void cluster.addCoordinator().coordinator.connect();
    }
    await cluster.until(() => order.length === 8, 600_000);
    expect(order).toEqual(["first", "urgent", "a0", "b0", "a1", "a2", "a3", "low"]);
  }
});

test("a full queue staggers its retry-after hints by the rate at which it drains", async () => {
  for (const stepMs of [200, 4_000]) {
    const { cluster } = await singleSlotCluster(stepMs);
    const { coordinator } = cluster.addCoordinator({ queue: { max: 20 } });
    const trySubmit = (id: string) =>
      cluster.settle(
        coordinator.start(cluster.request(run(id))).then(
          () => undefined,
          (thrown: AgentmaticError) => thrown,
        ),
      );
    for (let i = 0; i < 15; i++) await trySubmit(`r${i}`);
    await cluster.until(() => cluster.runState("r8").status === "succeeded", 600_000);
    for (let i = 15; i < 60 && !(await trySubmit(`r${i}`)); i++);
    const hints: number[] = [];
    for (let i = 0; i < 5; i++) {
      const error = await trySubmit(`late${i}`);
      expect(error?.code).toBe("ResourceExhausted");
      hints.push(error!.retryAfterMs!);
    }
    const spacingMs = (hints[4]! - hints[0]!) / 4;
    expect(spacingMs).toBeGreaterThan(stepMs / 3);
    expect(spacingMs).toBeLessThan(stepMs * 3);
  }
});

test("per-key limits stop one key from filling the queue or the workers", async () => {
  const running = new Map<string, number>();
  let peakRunning = 0;
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (name, { runId }) => {
      if (name !== "one") return;
      const caller = runId.startsWith("g") ? "greedy" : "modest";
      running.set(caller, (running.get(caller) ?? 0) + 1);
      peakRunning = Math.max(peakRunning, running.get("greedy") ?? 0);
      await cluster.sim.sleep(500);
      running.set(caller, running.get(caller)! - 1);
    }),
  );
  await cluster.addWorker("w", { slots: 8 });
  const { coordinator } = cluster.addCoordinator({ queue: { max: 20, perKey: { waiting: 10, concurrency: 2 } } });
  const start = (runId: string, caller: string) =>
    cluster.settle(coordinator.start(cluster.request(run(runId, { context: { caller } }))).then(({ end }) => end));
  const trySubmit = (runId: string, caller: string) =>
    coordinator.start(cluster.request(run(runId, { context: { caller } }))).then(
      () => "accepted",
      (thrown: AgentmaticError) => thrown,
    );
  await cluster.settle(coordinator.connect());
  const outcomes = await cluster.settle(
    Promise.all(Array.from({ length: 40 }, (_, i) => trySubmit(`g${i}`, "greedy"))),
  );
  const accepted = outcomes.filter((outcome) => outcome === "accepted").length;
  expect(accepted).toBeGreaterThanOrEqual(10);
  expect(accepted).toBeLessThanOrEqual(12);
  expect(outcomes.find((outcome) => outcome !== "accepted")).toEqual(errorWith("ResourceExhausted", {}, "greedy", 10));
  const before = cluster.sim.nowMs;
  expect((await start("modest", "modest")).status).toBe("succeeded");
  expect(cluster.sim.nowMs - before).toBeLessThan(1_000);
  await cluster.until(() => coordinator.queueDepth === 0);
  expect(peakRunning).toBe(2);
});

test("a queued run fails at its deadline and frees its place in the queue", async () => {
  const { cluster, order } = await singleSlotCluster(10_000);
  const { coordinator } = cluster.addCoordinator({ queue: { max: 1 } });
  await cluster.settle(coordinator.start(cluster.request(run("first"))));
  await cluster.until(() => order.length === 1);
  const late = await cluster.settle(coordinator.start(cluster.request(run("late", { deadlineMs: 2_000 }))));
  expect(await cluster.settle(late.end)).toMatchObject({ status: "failed", error: { code: "DeadlineExceeded" } });
  const next = await cluster.settle(coordinator.start(cluster.request(run("next"))));
  expect((await cluster.settle(next.end)).status).toBe("succeeded");
  expect(order).toEqual(["first", "next"]);
});

test("workers report the queue depth of all coordinators, also during and after a takeover", async () => {
  const gates: (() => void)[] = [];
  const cluster = new TestCluster(
    stepsGraph((name) => name === "one" && new Promise<void>((resolve) => gates.push(resolve))),
  );
  const { proc: worker } = await cluster.addWorker("w", { slots: 2 });
  const depth = { now: -1 };
  const metrics: Metrics = {
    add: () => {},
    observe: () => {},
    gauge: (name, value) => {
      if (name === "agentmatic_queue_depth") depth.now = value;
    },
  };
  const sampler = new MetricsSampler(cluster.world.saver(worker), worker.ports, metrics);
  sampler.start();
  const [a, b] = [cluster.addCoordinator(), cluster.addCoordinator()];
  for (let i = 0; i < 7; i++) await cluster.settle(a.coordinator.start(cluster.request(run(`a${i}`))));
  for (let i = 0; i < 4; i++) await cluster.settle(b.coordinator.start(cluster.request(run(`b${i}`))));
  expect(await cluster.until(() => depth.now === 9, 20_000)).toBe(true);
  a.proc.kill();
  // The dead coordinator's runs must be counted both before and after b adopts them.
  const seen = new Set<number>();
  for (let i = 0; i < 60; i++) {
    await cluster.advance(1_000);
    seen.add(depth.now);
  }
  expect(b.coordinator.queueDepth).toBe(9);
  expect(depth.now).toBe(9);
  expect(Math.min(...seen)).toBe(9);
  await cluster.until(() => {
    for (const open of gates.splice(0)) open();
    return depth.now === 0;
  }, 120_000);
  expect(depth.now).toBe(0);
  expect(cluster.world.store.runs.size).toBe(11);
  // A graceful shutdown removes the queue depth documents.
  await cluster.settle(b.coordinator.close());
  expect(await cluster.settle(cluster.world.saver(worker).listDocuments({ prefix: "queue/", limit: 10 }))).toEqual([]);
  sampler.close();
});
