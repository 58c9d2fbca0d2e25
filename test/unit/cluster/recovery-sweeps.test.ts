/** Tests recovery with several coordinators and a slow store. */
import { expect, test } from "vitest";
import type { Saver } from "../../../src/checkpoint/saver.ts";
import type { CoordinatorOptions } from "../../../src/coordinator/options.ts";
import { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

const takeoverMs = 6_000;

/** Creates a coordinator whose listed store calls are each delayed by `ms`. */
function slowLead(
  stage: TestCluster,
  ms: number,
  calls: readonly (keyof Saver)[],
  more: Partial<CoordinatorOptions> = {},
) {
  const proc = new SimProcess(stage.sim, "slow");
  const saver = new Proxy(stage.world.saver(proc), {
    get: (target, name) => {
      const value: unknown = Reflect.get(target, name, target);
      if (typeof value !== "function" || !calls.includes(name as keyof Saver)) return value;
      return async (...args: unknown[]) => {
        await stage.sim.sleep(ms);
        return await value.apply(target, args);
      };
    },
  });
  const { ports } = proc;
  return stage.lead({ saver, ports, dialer: stage.world.dialer(proc), takeoverMs, ...more }).coordinator;
}

test("executes a run once when it is joined right after it is accepted", async () => {
  const begun: string[] = [];
  const stage: TestCluster = new TestCluster(
    stepsGraph(async (name, { runId }) => {
      begun.push(`${runId} ${name}`);
      await stage.sim.sleep(100);
    }),
  );
  for (const name of ["a", "b", "c"]) await stage.worker(name, { slots: 100 });
  const { coordinator } = stage.lead();
  await stage.do(coordinator.connect());
  const count = 100;
  const one = async (index: number) => {
    const runId = `r${index}`;
    await stage.sim.sleep(index * 20);
    await coordinator.accept(stage.request({ runId, threadId: `t${index}` }));
    const joins = [0, 6, 12].map(async (mostMs) => {
      await stage.sim.sleep(stage.sim.between(0, mostMs));
      return await coordinator.join(runId);
    });
    for (const join of joins) await (await join).end;
  };
  await stage.do(Promise.all(Array.from({ length: count }, (_, index) => one(index))), 600_000);
  expect(begun).toHaveLength(3 * count);
  expect(new Set(begun).size).toBe(3 * count);
});

test("adopts a dead coordinator's run even when listing runs takes seconds", async () => {
  const stage = new TestCluster(stepsGraph(() => {}));
  const first = stage.lead({ workers: ["nowhere"], takeoverMs });
  await stage.do(first.coordinator.start(stage.request()));
  first.proc.kill();
  await stage.worker("w");
  await stage.do(slowLead(stage, 2_500, ["listRuns"]).connect());
  expect(await stage.until(() => stage.record().status === "succeeded", 5 * takeoverMs)).toBe(true);
});

test("a coordinator keeps its queued runs when listing runs takes longer than takeoverMs", async () => {
  const stage: TestCluster = new TestCluster(stepsGraph(() => stage.sim.sleep(3 * takeoverMs)));
  await stage.worker("w", { slots: 1 });
  const other = stage.lead({ takeoverMs }).coordinator;
  const coordinator = slowLead(stage, takeoverMs + 1_000, ["listRuns"]);
  await stage.do(other.connect());
  await stage.do(coordinator.start(stage.request({ runId: "long", threadId: "1" })));
  await stage.until(() => stage.record("long").status === "running");
  await stage.do(coordinator.start(stage.request({ threadId: "2" })));
  await stage.do(stage.sim.sleep(7 * takeoverMs));
  expect(stage.record()).toMatchObject({ status: "queued", attempt: 1, coordinator: coordinator.id });
});

test("a coordinator notices within seconds that another one cancelled its queued run", async () => {
  const stage: TestCluster = new TestCluster(stepsGraph(() => stage.sim.sleep(600_000)));
  await stage.worker("w", { slots: 1 });
  const [one, other] = [stage.lead().coordinator, stage.lead().coordinator];
  await stage.do(one.start(stage.request({ runId: "long", threadId: "1" })));
  await stage.until(() => stage.record("long").status === "running");
  const { end } = await stage.do(one.start(stage.request({ threadId: "2" })));
  const ended = end.then(({ status }) => status);
  expect(one.queueDepth).toBe(1);
  await stage.do(other.cancel("r"));
  expect(await stage.do(ended, 10_000)).toBe("cancelled");
  expect(one.queueDepth).toBe(0);
});
