import { expect, test } from "vitest";
import type { Strategy } from "../../../../../src/cluster/placement/strategies.ts";
import { stepsGraph, TestCluster } from "../../test-cluster.ts";

test.each([
  ["throws", () => JSON.parse("{")],
  ["returns no worker", () => undefined],
])("a custom strategy that %s delays only that run", async (_name, misbehave) => {
  const cluster = new TestCluster(stepsGraph(() => {}));
  await cluster.addWorker("a");
  let isFaulty = true;
  const strategy: Strategy = {
    name: "faulty",
    choose: (workers, { runId }) => (isFaulty && runId === "r" ? misbehave() : workers[0]),
  };
  const { coordinator } = cluster.addCoordinator({ strategy });
  const delayed = await cluster.settle(coordinator.start(cluster.request()));
  const other = await cluster.settle(coordinator.start(cluster.request({ runId: "r2", threadId: "t2" })));
  expect(await cluster.settle(other.end)).toMatchObject({ status: "succeeded" });
  expect(cluster.runState().status).toBe("queued");
  isFaulty = false;
  expect(await cluster.settle(delayed.end)).toMatchObject({ status: "succeeded", attempt: 1 });
});
