/** Tests recovery with several coordinators and a slow store. */
import { expect, test } from "vitest";
import type { CoordinatorOptions } from "../../../../src/cluster/coordinator/options.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

const takeoverMs = 6_000;

/** Creates a coordinator whose listed store calls are each delayed by `ms`. */
function addSlowCoordinator(
  cluster: TestCluster,
  ms: number,
  calls: readonly (keyof Saver)[],
  options: Partial<CoordinatorOptions> = {},
) {
  const proc = new SimProcess(cluster.sim, "slow");
  const saver = new Proxy(cluster.world.saver(proc), {
    get: (target, name) => {
      const value: unknown = Reflect.get(target, name, target);
      if (typeof value !== "function" || !calls.includes(name as keyof Saver)) return value;
      return async (...args: unknown[]) => {
        await cluster.sim.sleep(ms);
        return await value.apply(target, args);
      };
    },
  });
  const { ports } = proc;
  return cluster.addCoordinator({ saver, ports, dialer: cluster.world.dialer(proc), takeoverMs, ...options })
    .coordinator;
}

test("executes a run once when it is joined right after it is accepted", async () => {
  const started: string[] = [];
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (name, { runId }) => {
      started.push(`${runId} ${name}`);
      await cluster.sim.sleep(100);
    }),
  );
  for (const name of ["a", "b", "c"]) await cluster.addWorker(name, { slots: 100 });
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.connect());
  const count = 100;
  const acceptAndJoin = async (index: number) => {
    const runId = `r${index}`;
    await cluster.sim.sleep(index * 20);
    await coordinator.accept(cluster.request({ runId, threadId: `t${index}` }));
    const joins = [0, 6, 12].map(async (maxDelayMs) => {
      await cluster.sim.sleep(cluster.sim.between(0, maxDelayMs));
      return await coordinator.join(runId);
    });
    for (const join of joins) await (await join).end;
  };
  await cluster.settle(Promise.all(Array.from({ length: count }, (_, index) => acceptAndJoin(index))), 600_000);
  expect(started).toHaveLength(3 * count);
  expect(new Set(started).size).toBe(3 * count);
});

test("adopts a dead coordinator's run even when listing runs takes seconds", async () => {
  const cluster = new TestCluster(stepsGraph(() => {}));
  const first = cluster.addCoordinator({ workers: ["nowhere"], takeoverMs });
  await cluster.settle(first.coordinator.start(cluster.request()));
  first.proc.kill();
  await cluster.addWorker("w");
  await cluster.settle(addSlowCoordinator(cluster, 2_500, ["listRuns"]).connect());
  expect(await cluster.until(() => cluster.runState().status === "succeeded", 5 * takeoverMs)).toBe(true);
});

test("a coordinator keeps its queued runs when listing runs takes longer than takeoverMs", async () => {
  const cluster: TestCluster = new TestCluster(stepsGraph(() => cluster.sim.sleep(3 * takeoverMs)));
  await cluster.addWorker("w", { slots: 1 });
  const other = cluster.addCoordinator({ takeoverMs }).coordinator;
  const coordinator = addSlowCoordinator(cluster, takeoverMs + 1_000, ["listRuns"]);
  await cluster.settle(other.connect());
  await cluster.settle(coordinator.start(cluster.request({ runId: "long", threadId: "1" })));
  await cluster.until(() => cluster.runState("long").status === "running");
  await cluster.settle(coordinator.start(cluster.request({ threadId: "2" })));
  await cluster.settle(cluster.sim.sleep(7 * takeoverMs));
  expect(cluster.runState()).toMatchObject({ status: "queued", attempt: 1, coordinator: coordinator.id });
});

test("a coordinator notices within seconds that another one cancelled its queued run", async () => {
  const cluster: TestCluster = new TestCluster(stepsGraph(() => cluster.sim.sleep(600_000)));
  await cluster.addWorker("w", { slots: 1 });
  const [owner, other] = [cluster.addCoordinator().coordinator, cluster.addCoordinator().coordinator];
  await cluster.settle(owner.start(cluster.request({ runId: "long", threadId: "1" })));
  await cluster.until(() => cluster.runState("long").status === "running");
  const { end } = await cluster.settle(owner.start(cluster.request({ threadId: "2" })));
  const ended = end.then(({ status }) => status);
  expect(owner.queueDepth).toBe(1);
  await cluster.settle(other.cancel("r"));
  expect(await cluster.settle(ended, 10_000)).toBe("cancelled");
  expect(owner.queueDepth).toBe(0);
});
