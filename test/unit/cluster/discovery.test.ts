/** Tests worker discovery in virtual time. */
import { expect, test } from "vitest";
import type { Discovery } from "../../../src/cluster/placement/worker-discovery-interface.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

/** Stands in for DNS with an answer that the test controls. */
class FakeDiscovery implements Discovery {
  answer: readonly string[] | "fails";
  lookups = 0;

  constructor(answer: readonly string[] | "fails") {
    this.answer = answer;
  }

  async find(): Promise<readonly string[]> {
    this.lookups++;
    if (this.answer === "fails") throw new AgentmaticError("Unavailable", "cannot look up");
    return this.answer;
  }
}

const healthyAddresses = (coordinator: ReturnType<TestCluster["addCoordinator"]>["coordinator"]) =>
  coordinator
    .workers()
    .filter((worker) => worker.healthy)
    .map(({ address }) => address);

test("discovers workers on connect, and new ones within the polling interval", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  await cluster.addWorker("a");
  await cluster.addWorker("b");
  const discovery = new FakeDiscovery(["a"]);
  const { coordinator } = cluster.addCoordinator({ workers: [], discovery });
  await cluster.settle(coordinator.connect());
  expect(healthyAddresses(coordinator)).toEqual(["a"]);
  discovery.answer = ["a", "b"];
  const fromMs = cluster.sim.nowMs;
  await cluster.until(() => healthyAddresses(coordinator).length === 2);
  expect(cluster.sim.nowMs - fromMs).toBeLessThan(6_100);
  const looks = discovery.lookups;
  await cluster.advance(50_000);
  expect(discovery.lookups - looks).toBeGreaterThan(8);
  expect(discovery.lookups - looks).toBeLessThan(13);
  await cluster.settle(coordinator.close());
});

test("keeps live workers when the lookup fails, is empty or omits them", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  await cluster.addWorker("a");
  await cluster.addWorker("b");
  const discovery = new FakeDiscovery(["a", "b"]);
  const { coordinator } = cluster.addCoordinator({ workers: [], discovery });
  await cluster.settle(coordinator.connect());
  for (const answer of ["fails", [], ["b"]] as const) {
    discovery.answer = answer;
    await cluster.advance(60_000);
    expect(healthyAddresses(coordinator), String(answer)).toEqual(["a", "b"]);
  }
  await cluster.settle(coordinator.close());
});

test("looks up a lost worker's replacement immediately, hands the run off and drops the old address", async () => {
  const gates = new Map<string, () => void>();
  const cluster = new TestCluster(
    stepsGraph((name, { attempt }) =>
      attempt > 1 ? undefined : new Promise<void>((resolve) => gates.set(name, resolve)),
    ),
  );
  const { proc } = await cluster.addWorker("a");
  const discovery = new FakeDiscovery(["a"]);
  const { coordinator } = cluster.addCoordinator({ workers: [], discovery });
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => gates.has("one"));
  await cluster.addWorker("b");
  // Start right after a poll, so that the timer alone would take a full interval.
  const { lookups } = discovery;
  await cluster.until(() => discovery.lookups > lookups);
  discovery.answer = ["b"];
  const fromMs = cluster.sim.nowMs;
  proc.kill();
  cluster.cutLinks();
  expect(await cluster.settle(handle.end)).toMatchObject({ status: "succeeded", attempt: 2 });
  expect(cluster.sim.nowMs - fromMs).toBeLessThan(2_000);
  await cluster.until(() => coordinator.workers().length === 1);
  expect(coordinator.workers().map(({ address }) => address)).toEqual(["b"]);
  await cluster.settle(coordinator.close());
});

test("keeps the link to a draining worker until its runs are handed off", async () => {
  const gates = new Map<string, () => void>();
  const cluster = new TestCluster(stepsGraph((name) => new Promise<void>((resolve) => gates.set(name, resolve))));
  const { worker } = await cluster.addWorker("a");
  const discovery = new FakeDiscovery(["a"]);
  const { coordinator } = cluster.addCoordinator({ workers: [], discovery });
  const handle = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => gates.has("one"));
  await cluster.addWorker("b");
  discovery.answer = ["b"];
  const drained = worker.drain(120_000);
  await cluster.advance(60_000);
  expect(cluster.runState().attempt).toBe(1);
  gates.get("one")!();
  await cluster.until(() => gates.has("two"));
  gates.get("two")!();
  await cluster.until(() => gates.has("three"));
  gates.get("three")!();
  expect(await cluster.settle(handle.end)).toMatchObject({ status: "succeeded" });
  expect(cluster.runState()).toMatchObject({ attempt: 2, poison: 0, history: [{ reason: "drained" }] });
  await cluster.settle(drained);
  await cluster.settle(coordinator.close());
});

test("opens one link to a worker with two addresses, and fails over to the other address", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  const { proc, worker } = await cluster.addWorker("four", { slots: 8 });
  cluster.world.endpoints.set("six", { endpoint: worker.endpoint, proc });
  const { coordinator } = cluster.addCoordinator({ workers: [], discovery: new FakeDiscovery(["four", "six"]) });
  await cluster.settle(coordinator.connect());
  await cluster.advance(1_000);
  expect(coordinator.workers()).toMatchObject([{ healthy: true, permits: 8 }]);
  const [first] = healthyAddresses(coordinator);
  cluster.world.unreachable.add(first!);
  cluster.cutLinks();
  await cluster.until(() => healthyAddresses(coordinator).some((address) => address !== first));
  expect(healthyAddresses(coordinator)).toHaveLength(1);
  await cluster.settle(coordinator.close());
});
