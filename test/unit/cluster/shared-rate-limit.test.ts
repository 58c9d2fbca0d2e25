/** Limits that the workers of a cluster share, in virtual time. */
import { expect, test } from "vitest";
import { Annotation, START, StateGraph } from "../../../src/mod.ts";
import { rateLimitExcess } from "../../support/rate-limit-excess.ts";
import { TestCluster } from "./test-cluster.ts";

test("workers reuse a shared rate limit across runs, reaching the full rate with few store writes", async () => {
  const limit = { name: "crm", requests: { perMinute: 600, burst: 60 } };
  const timesMs: number[] = [];
  const plan = new StateGraph({ n: Annotation<number>() })
    .addNode("call", () => void timesMs.push(cluster.sim.nowMs), { sharedLimit: limit })
    .addEdge(START, "call")
    .plan({ name: "calls" });
  const cluster: TestCluster = new TestCluster(plan);
  // Mark the store as shared, like a real one, so that workers cache state between runs.
  const open = cluster.world.saver.bind(cluster.world);
  cluster.world.saver = (proc) =>
    new Proxy(open(proc), { get: (saver, key) => key === "shared" || (Reflect.get(saver, key) as unknown) });
  await cluster.addWorker("w0", { slots: 20 });
  await cluster.addWorker("w1", { slots: 20 });
  let writes = 0;
  cluster.world.onCall = (_proc, key) => {
    if (key === "putDocument") writes++;
  };
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.connect());
  const runs = Array.from({ length: 400 }, (_, i) => cluster.request({ runId: `r${i}`, threadId: `t${i}` }));
  await cluster.settle(Promise.all(runs.map(async (run) => (await coordinator.start(run)).end)), 600_000);
  expect(timesMs.length).toBe(400);
  expect(rateLimitExcess(timesMs, 600, 60)).toBeLessThanOrEqual(1e-6);
  const seconds = (timesMs.at(-1)! - timesMs[0]!) / 1_000;
  console.log(`400 calls took ${seconds.toFixed(0)} s (minimum 34 s) and ${writes} writes`);
  expect(seconds).toBeLessThan(45);
  expect(writes).toBeLessThan(200);
});
