/** One address with several worker processes behind it. */
import { expect, test } from "vitest";
import type { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

/** Replaces the processes at address "a" with `count` new ones. */
async function start(cluster: TestCluster, count: number, before: readonly SimProcess[] = []): Promise<SimProcess[]> {
  for (const proc of before) proc.kill();
  cluster.cutLinks();
  cluster.world.endpoints.clear();
  const procs: SimProcess[] = [];
  for (let index = 0; index < count; index++) {
    const { worker, proc } = await cluster.addWorker(index === 0 ? "a" : `a#${index}`);
    worker.served = () => ({ process: { index, count } });
    procs.push(proc);
  }
  return procs;
}

test("links to every process behind an address, follows changes in their number, and removes them together", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  let procs = await start(cluster, 3);
  const { coordinator } = cluster.addCoordinator({ workers: ["a"] });
  await cluster.settle(coordinator.connect());
  const addresses = () => coordinator.workers().flatMap(({ address, healthy }) => (healthy ? [address] : []));
  const settled = (count: number) => cluster.until(() => addresses().length === count, 20_000);
  expect(await settled(3)).toBe(true);
  expect(addresses().toSorted()).toEqual(["a", "a#1", "a#2"]);

  procs = await start(cluster, 2, procs);
  await cluster.until(() => coordinator.workers().length === 2, 20_000);
  expect(await settled(2)).toBe(true);
  expect(coordinator.workers()).toHaveLength(2);

  procs = await start(cluster, 4, procs);
  expect(await settled(4)).toBe(true);
  await cluster.settle(coordinator.removeWorker("a"));
  expect(coordinator.workers()).toEqual([]);
});
