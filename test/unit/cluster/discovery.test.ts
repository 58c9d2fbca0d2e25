/** Tests worker discovery in virtual time. */
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Discovery } from "../../../src/placement/worker-discovery.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

/** Stands in for DNS with an answer that the test controls. */
class Names implements Discovery {
  answer: readonly string[] | "fails";
  looks = 0;

  constructor(answer: readonly string[] | "fails") {
    this.answer = answer;
  }

  async find(): Promise<readonly string[]> {
    this.looks++;
    if (this.answer === "fails") throw new AgentmaticError("Unavailable", "cannot look up");
    return this.answer;
  }
}

const healthy = (coordinator: ReturnType<TestCluster["lead"]>["coordinator"]) =>
  coordinator
    .workers()
    .filter((worker) => worker.healthy)
    .map(({ address }) => address);

test("discovers workers on connect, and new ones within the polling interval", async () => {
  const stage = new TestCluster(stepsGraph(() => undefined));
  await stage.worker("a");
  await stage.worker("b");
  const discovery = new Names(["a"]);
  const { coordinator } = stage.lead({ workers: [], discovery });
  await stage.do(coordinator.connect());
  expect(healthy(coordinator)).toEqual(["a"]);
  discovery.answer = ["a", "b"];
  const fromMs = stage.sim.nowMs;
  await stage.until(() => healthy(coordinator).length === 2);
  expect(stage.sim.nowMs - fromMs).toBeLessThan(6_100);
  const looks = discovery.looks;
  await stage.until(() => false, 50_000);
  expect(discovery.looks - looks).toBeGreaterThan(8);
  expect(discovery.looks - looks).toBeLessThan(13);
  await stage.do(coordinator.close());
});

test("keeps live workers when the lookup fails, is empty or omits them", async () => {
  const stage = new TestCluster(stepsGraph(() => undefined));
  await stage.worker("a");
  await stage.worker("b");
  const discovery = new Names(["a", "b"]);
  const { coordinator } = stage.lead({ workers: [], discovery });
  await stage.do(coordinator.connect());
  for (const answer of ["fails", [], ["b"]] as const) {
    discovery.answer = answer;
    await stage.until(() => false, 60_000);
    expect(healthy(coordinator), String(answer)).toEqual(["a", "b"]);
  }
  await stage.do(coordinator.close());
});

test("looks up a lost worker's replacement immediately, hands the run off and drops the old address", async () => {
  const gates = new Map<string, () => void>();
  const stage = new TestCluster(
    stepsGraph((name, { attempt }) => (attempt > 1 ? undefined : new Promise<void>((go) => gates.set(name, go)))),
  );
  const { proc } = await stage.worker("a");
  const discovery = new Names(["a"]);
  const { coordinator } = stage.lead({ workers: [], discovery });
  const handle = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => gates.has("one"));
  await stage.worker("b");
  // Start right after a poll, so that the timer alone would take a full interval.
  const { looks } = discovery;
  await stage.until(() => discovery.looks > looks);
  discovery.answer = ["b"];
  const fromMs = stage.sim.nowMs;
  proc.kill();
  stage.cut();
  expect(await stage.do(handle.end)).toMatchObject({ status: "succeeded", attempt: 2 });
  expect(stage.sim.nowMs - fromMs).toBeLessThan(2_000);
  await stage.until(() => coordinator.workers().length === 1);
  expect(coordinator.workers().map(({ address }) => address)).toEqual(["b"]);
  await stage.do(coordinator.close());
});

test("keeps the link to a draining worker until its runs are handed off", async () => {
  const gates = new Map<string, () => void>();
  const stage = new TestCluster(stepsGraph((name) => new Promise<void>((go) => gates.set(name, go))));
  const { worker } = await stage.worker("a");
  const discovery = new Names(["a"]);
  const { coordinator } = stage.lead({ workers: [], discovery });
  const handle = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => gates.has("one"));
  await stage.worker("b");
  discovery.answer = ["b"];
  const drained = worker.drain(120_000);
  await stage.until(() => false, 60_000);
  expect(stage.record().attempt).toBe(1);
  gates.get("one")!();
  await stage.until(() => gates.has("two"));
  gates.get("two")!();
  await stage.until(() => gates.has("three"));
  gates.get("three")!();
  expect(await stage.do(handle.end)).toMatchObject({ status: "succeeded" });
  expect(stage.record()).toMatchObject({ attempt: 2, poison: 0, history: [{ reason: "drained" }] });
  await stage.do(drained);
  await stage.do(coordinator.close());
});

test("opens one link to a worker with two addresses, and fails over to the other address", async () => {
  const stage = new TestCluster(stepsGraph(() => undefined));
  const { proc, worker } = await stage.worker("four", { slots: 8 });
  stage.world.endpoints.set("six", { endpoint: worker.endpoint, proc });
  const { coordinator } = stage.lead({ workers: [], discovery: new Names(["four", "six"]) });
  await stage.do(coordinator.connect());
  await stage.until(() => false, 1_000);
  expect(coordinator.workers()).toMatchObject([{ healthy: true, permits: 8 }]);
  const [first] = healthy(coordinator);
  stage.world.refuse.add(first!);
  stage.cut();
  await stage.until(() => healthy(coordinator).some((address) => address !== first));
  expect(healthy(coordinator)).toHaveLength(1);
  await stage.do(coordinator.close());
});
