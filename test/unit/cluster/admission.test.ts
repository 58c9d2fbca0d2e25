/** Tests the coordinator's queue: dispatch order, rejections, and their survival of a takeover. */
import { expect, test } from "vitest";
import { MetricsSampler } from "../../../adapters/host/telemetry/metrics-sampler.ts";
import type { AgentmaticError } from "../../../src/errors.ts";
import type { RunRequest } from "../../../src/run/runner.ts";
import type { Metrics } from "../../../src/telemetry/metrics/metrics.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

/** Starts a worker with one slot. `order` lists the runs as they begin, and each run takes `stepMs`. */
async function oneSlot(stepMs: number): Promise<{ stage: TestCluster; order: string[] }> {
  const order: string[] = [];
  const stage: TestCluster = new TestCluster(
    stepsGraph(async (name, ctx) => {
      if (name !== "one") return;
      order.push(ctx.runId);
      await stage.sim.sleep(stepMs);
    }),
  );
  await stage.worker("w", { slots: 1 });
  return { stage, order };
}

const run = (runId: string, fields: Partial<RunRequest> = {}) => ({ runId, threadId: `t-${runId}`, ...fields });

test("dispatches by priority and alternates between keys, also after a coordinator takeover", async () => {
  for (const takeover of [false, true]) {
    const { stage, order } = await oneSlot(takeover ? 20_000 : 100);
    const { coordinator, proc } = stage.lead();
    await stage.do(coordinator.start(stage.request(run("first"))));
    await stage.until(() => order.length === 1);
    for (let i = 0; i < 4; i++) {
      await stage.do(coordinator.start(stage.request(run(`a${i}`, { context: { caller: "a" } }))));
    }
    // An explicit key takes precedence over the caller.
    await stage.do(coordinator.start(stage.request(run("b0", { key: "b", context: { caller: "a" } }))));
    await stage.do(coordinator.start(stage.request(run("low", { key: "c", priority: "low" }))));
    await stage.do(coordinator.start(stage.request(run("urgent", { key: "a", priority: "high" }))));
    if (takeover) {
      proc.kill();
      void stage.lead().coordinator.connect();
    }
    await stage.until(() => order.length === 8, 600_000);
    expect(order).toEqual(["first", "urgent", "a0", "b0", "a1", "a2", "a3", "low"]);
  }
});

test("a full queue staggers its retry-after hints by the rate at which it drains", async () => {
  for (const stepMs of [200, 4_000]) {
    const { stage } = await oneSlot(stepMs);
    const { coordinator } = stage.lead({ queue: { max: 20 } });
    const refused = (id: string) =>
      stage.do(
        coordinator.start(stage.request(run(id))).then(
          () => undefined,
          (thrown: AgentmaticError) => thrown,
        ),
      );
    for (let i = 0; i < 15; i++) await refused(`r${i}`);
    await stage.until(() => stage.record("r8").status === "succeeded", 600_000);
    for (let i = 15; i < 60 && !(await refused(`r${i}`)); i++);
    const hints: number[] = [];
    for (let i = 0; i < 5; i++) {
      const error = await refused(`late${i}`);
      expect(error?.code).toBe("ResourceExhausted");
      hints.push(error!.retryAfterMs!);
    }
    const each = (hints[4]! - hints[0]!) / 4;
    expect(each).toBeGreaterThan(stepMs / 3);
    expect(each).toBeLessThan(stepMs * 3);
  }
});

test("per-key limits stop one key from filling the queue or the workers", async () => {
  const running = new Map<string, number>();
  let most = 0;
  const stage: TestCluster = new TestCluster(
    stepsGraph(async (name, { runId }) => {
      if (name !== "one") return;
      const caller = runId.startsWith("g") ? "greedy" : "modest";
      running.set(caller, (running.get(caller) ?? 0) + 1);
      most = Math.max(most, running.get("greedy") ?? 0);
      await stage.sim.sleep(500);
      running.set(caller, running.get(caller)! - 1);
    }),
  );
  await stage.worker("w", { slots: 8 });
  const { coordinator } = stage.lead({ queue: { max: 20, perKey: { waiting: 10, concurrency: 2 } } });
  const start = (runId: string, caller: string) =>
    stage.do(coordinator.start(stage.request(run(runId, { context: { caller } }))).then(({ end }) => end));
  const ask = (runId: string, caller: string) =>
    coordinator.start(stage.request(run(runId, { context: { caller } }))).then(
      () => "accepted",
      (thrown: AgentmaticError) => thrown.message,
    );
  await stage.do(coordinator.connect());
  const answers = await stage.do(Promise.all(Array.from({ length: 40 }, (_, i) => ask(`g${i}`, "greedy"))));
  const accepted = answers.filter((answer) => answer === "accepted").length;
  expect(accepted).toBeGreaterThanOrEqual(10);
  expect(accepted).toBeLessThanOrEqual(12);
  expect(answers.find((answer) => answer !== "accepted")).toMatch(/"greedy".* 10 /);
  const before = stage.sim.nowMs;
  expect((await start("modest", "modest")).status).toBe("succeeded");
  expect(stage.sim.nowMs - before).toBeLessThan(1_000);
  await stage.until(() => coordinator.queueDepth === 0);
  expect(most).toBe(2);
});

test("a queued run fails at its deadline and frees its place in the queue", async () => {
  const { stage, order } = await oneSlot(10_000);
  const { coordinator } = stage.lead({ queue: { max: 1 } });
  await stage.do(coordinator.start(stage.request(run("first"))));
  await stage.until(() => order.length === 1);
  const late = await stage.do(coordinator.start(stage.request(run("late", { deadlineMs: 2_000 }))));
  expect(await stage.do(late.end)).toMatchObject({ status: "failed", error: { code: "DeadlineExceeded" } });
  const next = await stage.do(coordinator.start(stage.request(run("next"))));
  expect((await stage.do(next.end)).status).toBe("succeeded");
  expect(order).toEqual(["first", "next"]);
});

test("workers report the queue depth of all coordinators, also during and after a takeover", async () => {
  const gates: (() => void)[] = [];
  const stage = new TestCluster(
    stepsGraph((name) => name === "one" && new Promise<void>((resolve) => gates.push(resolve))),
  );
  const { proc: worker } = await stage.worker("w", { slots: 2 });
  const depth = { now: -1 };
  const metrics: Metrics = {
    add: () => {},
    observe: () => {},
    gauge: (name, value) => {
      if (name === "agentmatic_queue_depth") depth.now = value;
    },
  };
  const sampler = new MetricsSampler(stage.world.saver(worker), worker.ports, metrics);
  sampler.start();
  const [a, b] = [stage.lead(), stage.lead()];
  for (let i = 0; i < 7; i++) await stage.do(a.coordinator.start(stage.request(run(`a${i}`))));
  for (let i = 0; i < 4; i++) await stage.do(b.coordinator.start(stage.request(run(`b${i}`))));
  expect(await stage.until(() => depth.now === 9, 20_000)).toBe(true);
  a.proc.kill();
  // The dead coordinator's runs must be counted both before and after b adopts them.
  const seen = new Set<number>();
  for (let i = 0; i < 60; i++) {
    await stage.until(() => false, 1_000);
    seen.add(depth.now);
  }
  expect(b.coordinator.queueDepth).toBe(9);
  expect(depth.now).toBe(9);
  expect(Math.min(...seen)).toBe(9);
  await stage.until(() => {
    for (const open of gates.splice(0)) open();
    return depth.now === 0;
  }, 120_000);
  expect(depth.now).toBe(0);
  expect(stage.world.store.runs.size).toBe(11);
  // A graceful shutdown removes the queue depth documents.
  await stage.do(b.coordinator.close());
  expect(await stage.do(stage.world.saver(worker).listDocuments({ prefix: "queue/", limit: 10 }))).toEqual([]);
  sampler.close();
});
