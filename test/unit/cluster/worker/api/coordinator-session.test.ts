import { expect, test } from "vitest";
import type { ToWorker } from "../../../../../src/run/worker-protocol-types.ts";
import { collect } from "../../../../support/collect.ts";
import { stepsGraph, TestCluster } from "../../test-cluster.ts";

test("a coordinator that wakes up after its session timed out cannot leave a run paused forever", async () => {
  const cluster: TestCluster = new TestCluster(stepsGraph(() => cluster.sim.sleep(10_000)));
  const { worker } = await cluster.addWorker("a");
  const run = await cluster.settle(cluster.addCoordinator().coordinator.start(cluster.request()));
  async function* frozenCoordinator(): AsyncGenerator<ToWorker> {
    yield { type: "hello", coordinatorId: "frozen", store: worker.info.store, graphs: [], packageVersion: "" };
    await cluster.sim.sleep(8_000);
    yield { type: "attach", runId: "r", attempt: 1, events: ["values"] };
    yield { type: "flow", runId: "r", open: false };
    await new Promise(() => {});
  }
  const session = collect(worker.endpoint.link(frozenCoordinator(), new AbortController().signal));
  await expect(cluster.settle(session)).rejects.toMatchObject({ code: "Unavailable" });
  expect(await cluster.settle(run.end)).toMatchObject({ status: "succeeded", attempt: 1 });
});
