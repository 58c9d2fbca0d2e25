/** A run's deadline follows its coordinator's clock, regardless of clock skew on the worker. */
import { expect, test } from "vitest";
import { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

const hourMs = 3_600_000;

test.each([3, -3])("enforces the deadline on a worker whose clock is off by %i hours", async (hours) => {
  let stuck = false;
  const cluster: TestCluster = new TestCluster(
    stepsGraph(() => (stuck ? new Promise(() => {}) : cluster.sim.sleep(500))),
  );
  const { ports } = new SimProcess(cluster.sim, "w");
  const clock = { ...ports.clock, wallMs: () => 10 * hourMs + cluster.sim.nowMs + hours * hourMs };
  await cluster.addWorker("w", { ports: { ...ports, clock } });
  const { coordinator, proc } = cluster.addCoordinator();
  Object.assign(proc.ports.clock, { wallMs: () => 10 * hourMs + cluster.sim.nowMs });
  const inTime = await cluster.settle(coordinator.start(cluster.request({ deadlineMs: 5_000 })));
  expect(await cluster.settle(inTime.end)).toMatchObject({ status: "succeeded" });
  stuck = true;
  const late = await cluster.settle(coordinator.start(cluster.request({ runId: "late", deadlineMs: 5_000 })));
  const sinceMs = cluster.sim.nowMs;
  expect(await cluster.settle(late.end)).toMatchObject({ status: "failed", error: { code: "DeadlineExceeded" } });
  expect(cluster.sim.nowMs - sinceMs).toBeLessThan(6_000);
});

test("a coordinator that only joined a run does not enforce the deadline by its own clock", async () => {
  const gate = Promise.withResolvers<void>();
  const cluster = new TestCluster(stepsGraph(() => gate.promise));
  await cluster.addWorker("w", { slots: 1 });
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.start(cluster.request()));
  await cluster.settle(coordinator.start(cluster.request({ runId: "next", threadId: "next", deadlineMs: 60_000 })));
  const other = cluster.addCoordinator();
  Object.assign(other.proc.ports.clock, { wallMs: () => cluster.sim.nowMs + 57_000 });
  const followed = await cluster.settle(other.coordinator.join("next"));
  await cluster.advance(5_000);
  gate.resolve();
  expect(await cluster.settle(followed.end)).toMatchObject({ status: "succeeded" });
});
