import { expect, test } from "vitest";
import { sleep } from "../../../../src/ports.ts";
import type { RunState } from "../../../../src/run/run-record.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

test("a run that ends while it is being adopted does not keep its key's concurrency slot", async () => {
  const [node, adopted, reply] = [
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
  ];
  const cluster = new TestCluster(stepsGraph(() => node.promise));
  const { proc } = await cluster.addWorker("w");
  const first = cluster.addCoordinator();
  await cluster.settle(first.coordinator.start(cluster.request({ key: "k" })));
  await cluster.until(() => cluster.runState().status === "running");
  await cluster.settle(sleep(proc.ports.timers, 2_000));
  first.proc.alive = false;

  const store = cluster.world.saver(proc);
  const saver = overrideMethods(store, {
    async updateRun(runId: string, next: RunState) {
      const record = await store.updateRun(runId, next);
      adopted.resolve();
      await reply.promise;
      return record;
    },
  });
  const { coordinator } = cluster.addCoordinator({ saver, queue: { perKey: { concurrency: 1 } } });
  await cluster.settle(coordinator.connect());
  await cluster.settle(adopted.promise);
  node.resolve();
  await cluster.until(() => cluster.runState().status === "succeeded");
  // Cancelling reads the finished record, which ends the tracked run before the adoption returns.
  await cluster.settle(coordinator.cancel("r"));
  reply.resolve();

  const next = await cluster.settle(coordinator.start(cluster.request({ runId: "r2", threadId: "t2", key: "k" })));
  expect((await cluster.settle(next.end)).status).toBe("succeeded");
});
