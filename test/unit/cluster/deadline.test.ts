/** A run's deadline follows its coordinator's clock, regardless of clock skew on the worker. */
import { expect, test } from "vitest";
import { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

const hourMs = 3_600_000;

test.each([3, -3])("enforces the deadline on a worker whose clock is off by %i hours", async (hours) => {
  let stuck = false;
  const stage: TestCluster = new TestCluster(stepsGraph(() => (stuck ? new Promise(() => {}) : stage.sim.sleep(500))));
  const { ports } = new SimProcess(stage.sim, "w");
  const clock = { ...ports.clock, wallMs: () => 10 * hourMs + stage.sim.nowMs + hours * hourMs };
  await stage.worker("w", { ports: { ...ports, clock } });
  const { coordinator, proc } = stage.lead();
  Object.assign(proc.ports.clock, { wallMs: () => 10 * hourMs + stage.sim.nowMs });
  const inTime = await stage.do(coordinator.start(stage.request({ deadlineMs: 5_000 })));
  expect(await stage.do(inTime.end)).toMatchObject({ status: "succeeded" });
  stuck = true;
  const late = await stage.do(coordinator.start(stage.request({ runId: "late", deadlineMs: 5_000 })));
  const sinceMs = stage.sim.nowMs;
  expect(await stage.do(late.end)).toMatchObject({ status: "failed", error: { code: "DeadlineExceeded" } });
  expect(stage.sim.nowMs - sinceMs).toBeLessThan(6_000);
});

test("a coordinator that only joined a run does not enforce the deadline by its own clock", async () => {
  const gate = Promise.withResolvers<void>();
  const stage = new TestCluster(stepsGraph(() => gate.promise));
  await stage.worker("w", { slots: 1 });
  const { coordinator } = stage.lead();
  await stage.do(coordinator.start(stage.request()));
  await stage.do(coordinator.start(stage.request({ runId: "next", threadId: "next", deadlineMs: 60_000 })));
  const other = stage.lead();
  Object.assign(other.proc.ports.clock, { wallMs: () => stage.sim.nowMs + 57_000 });
  const followed = await stage.do(other.coordinator.join("next"));
  await stage.until(() => false, 5_000);
  gate.resolve();
  expect(await stage.do(followed.end)).toMatchObject({ status: "succeeded" });
});
