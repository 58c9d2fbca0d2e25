/** An idle cluster leaves its store alone, and still recovers runs in time (virtual time). */
import { expect, test, vi } from "vitest";
import { StoreHealthMonitor } from "../../../../adapters/host/liveness/store-health-monitor.ts";
import { MemorySaver } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/virtual-clock.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

const takeoverMs = 6_000;

async function idleCluster({ hasWorker = true } = {}) {
  const cluster = new TestCluster(stepsGraph(() => new Promise(() => {})));
  if (hasWorker) await cluster.addWorker("w0");
  else cluster.addresses.push("unreachable");
  const saver = new MemorySaver({ store: cluster.world.store });
  const [first, second] = [cluster.addCoordinator({ takeoverMs }), cluster.addCoordinator({ takeoverMs, saver })];
  await cluster.settle(Promise.all([first.coordinator.connect(), second.coordinator.connect()]));
  await cluster.settle(cluster.sim.sleep(20_000));
  return { cluster, saver, first, second };
}

test("an idle coordinator makes one query per takeover timeout, and one for lines every ten seconds", async () => {
  const { cluster, saver } = await idleCluster();
  const spies = (["listRuns", "beat", "members", "listDocuments"] as const).map((name) => vi.spyOn(saver, name));
  await cluster.settle(cluster.sim.sleep(5 * takeoverMs));
  expect(spies.map(({ mock }) => mock.calls.length)).toEqual([5, 0, 0, 3]);
});

test.each([
  { hasWorker: true, limitMs: takeoverMs + 2_000 },
  { hasWorker: false, limitMs: 2 * takeoverMs + 2_000 },
])("an idle coordinator adopts an orphan in $limitMs ms (executing: $hasWorker)", async ({ hasWorker, limitMs }) => {
  const { cluster, first, second } = await idleCluster({ hasWorker });
  await cluster.settle(first.coordinator.start(cluster.request()));
  await cluster.settle(cluster.sim.sleep(100));
  first.proc.kill();
  expect(await cluster.until(() => cluster.runState().coordinator === second.coordinator.id, limitMs)).toBe(true);
});

test("a coordinator that was silent while idle keeps its new run, even if its first heartbeat is late", async () => {
  const { cluster, saver, second } = await idleCluster();
  const beat = vi.spyOn(saver, "beat").mockResolvedValue(1);
  await cluster.settle(second.coordinator.start(cluster.request()));
  await cluster.settle(cluster.sim.sleep(takeoverMs / 2));
  beat.mockRestore();
  await cluster.settle(cluster.sim.sleep(2 * takeoverMs));
  expect(cluster.runState()).toMatchObject({ coordinator: second.coordinator.id, attempt: 1 });
});

test("an idle worker checks its store twice a minute, and again after a probe", async () => {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const identity = vi.spyOn(saver, "identity");
  const monitor = new StoreHealthMonitor(saver, ports, () => true);
  monitor.start();
  await ports.advance(50_000);
  expect(identity).toHaveBeenCalledTimes(2);
  monitor.keepFresh();
  await ports.advance(2_000);
  expect(identity).toHaveBeenCalledTimes(3);
  monitor.close();
});

test("constant probes add no store traffic once a worker has been idle for two minutes", async () => {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const monitor = new StoreHealthMonitor(saver, ports, () => true);
  const probe = () => {
    monitor.keepFresh();
    ports.timers.after(5_000, probe);
  };
  monitor.start();
  probe();
  await ports.advance(120_000);
  const identity = vi.spyOn(saver, "identity");
  await ports.advance(60_000);
  expect(identity).toHaveBeenCalledTimes(2);
  monitor.close();
});
