/** Resource-based admission (virtual time). */
import { expect, test } from "vitest";
import { minTunedSlots, SlotTuner } from "../../../../src/cluster/worker/slot-tuner.ts";
import { virtualPorts } from "../../../../src/testing/virtual-clock.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

test.each([
  { options: {}, memory: 0.1, admitted: 100 },
  { options: {}, memory: 0.95, admitted: minTunedSlots },
  { options: { slots: 5 }, memory: 0.1, admitted: 5 },
])("with $options and memory use $memory, $admitted of 100 runs start", async ({ options, memory, admitted }) => {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  const { worker } = await cluster.addWorker("w0", { ...options, readUsage: () => ({ cpuMs: 0, memory }) });
  const { coordinator } = cluster.addCoordinator();
  const start = (id: number) => coordinator.start(cluster.request({ runId: `r${id}`, threadId: `t${id}` }));
  await cluster.settle(start(0));
  await cluster.settle(cluster.sim.sleep(500));
  await cluster.settle(Promise.all(Array.from({ length: 99 }, (_, index) => start(index + 1))));
  await cluster.settle(cluster.sim.sleep(1_000));
  expect([worker.active, coordinator.queueDepth]).toEqual([admitted, 100 - admitted]);
});

test("a late event loop stops admission until it recovers, and capacity follows CPU use", async () => {
  const ports = virtualPorts();
  let lagMs = 200;
  const tuner = new SlotTuner({
    ports: { clock: ports.clock, timers: { after: (delayMs, run) => ports.timers.after(delayMs + lagMs, run) } },
    readUsage: () => ({ cpuMs: ports.clock.monotonicMs() / 4, memory: 0.1 }),
    activeRuns: () => 100,
    onChange: () => {},
  });
  tuner.wake();
  await ports.advance(3_000);
  expect(tuner.limit).toBeLessThan(100);
  lagMs = 0;
  await ports.advance(3_000);
  expect(tuner.limit).toBeGreaterThan(100);
  expect(tuner.capacity).toBe(400);
  tuner.close();
});
