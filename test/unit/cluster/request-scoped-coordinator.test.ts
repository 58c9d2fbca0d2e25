/** Tests coordinators that live for one request and leave their runs to the next one, in virtual time. */
import { expect, test, vi } from "vitest";
import { collectEvents, logs, stepsGraph, TestCluster } from "./test-cluster.ts";

function setUp(stepMs: number): { cluster: TestCluster; ran: string[] } {
  const ran: string[] = [];
  const cluster: TestCluster = new TestCluster(
    stepsGraph((name) => {
      ran.push(name);
      return cluster.sim.sleep(stepMs);
    }),
  );
  return { cluster, ran };
}

test("an accepted run stays queued until it is joined, then starts immediately", async () => {
  const { cluster, ran } = setUp(10);
  await cluster.addWorker("a");
  const first = cluster.addCoordinator({ requestScoped: true }).coordinator;
  expect((await cluster.settle(first.accept(cluster.request()))).state).toMatchObject({ status: "queued", attempt: 1 });
  await cluster.settle(first.close());
  expect(ran).toEqual([]);
  const fromMs = cluster.sim.nowMs;
  const run = await cluster.settle(cluster.addCoordinator({ requestScoped: true }).coordinator.join("r", ["values"]));
  const events = collectEvents(run);
  expect(await cluster.settle(run.end)).toMatchObject({ status: "succeeded", attempt: 1 });
  expect(cluster.sim.nowMs - fromMs).toBeLessThan(500);
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
});

test("when two coordinators join concurrently, one dispatches the run and both receive live events", async () => {
  const { cluster, ran } = setUp(2_000);
  const workerA = await cluster.addWorker("a");
  const workerB = await cluster.addWorker("b");
  const coordinators = ["a", "b"].map(
    (address) => cluster.addCoordinator({ requestScoped: true, workers: [address] }).coordinator,
  );
  await cluster.settle(coordinators[0]!.accept(cluster.request()));
  const runs = await cluster.settle(Promise.all(coordinators.map((coordinator) => coordinator.join("r", ["values"]))));
  const received = runs.map(collectEvents);
  await cluster.until(() => ran.length === 3);
  await cluster.until(() => received.every((events) => logs(events).at(-1) === "one,two"), 1_500);
  expect(received.map(logs)).toEqual(Array(2).fill(["", "one", "one,two"]));
  expect(workerA.worker.active + workerB.worker.active).toBe(1);
  for (const { end } of runs) expect(await cluster.settle(end)).toMatchObject({ status: "succeeded", attempt: 1 });
  expect(ran).toEqual(["one", "two", "three"]);
});

test("the next request immediately continues a run that the previous one left unfinished", async () => {
  const { cluster, ran } = setUp(300);
  const { worker } = await cluster.addWorker("a");
  const first = cluster.addCoordinator({ requestScoped: true }).coordinator;
  await cluster.settle(first.start(cluster.request()));
  await cluster.until(() => ran.length === 2);
  await cluster.settle(worker.drain(1_000));
  await cluster.settle(first.close());
  await cluster.addWorker("a");
  const fromMs = cluster.sim.nowMs;
  const run = await cluster.settle(cluster.addCoordinator({ requestScoped: true }).coordinator.join("r"));
  expect(await cluster.settle(run.end)).toMatchObject({ status: "succeeded" });
  expect(cluster.sim.nowMs - fromMs).toBeLessThan(500);
  expect(ran).toEqual(["one", "two", "three"]);
});

test("a long-lived coordinator adopts an unassigned run only if its workers serve the graph", async () => {
  const { cluster, ran } = setUp(10);
  await cluster.addWorker("a");
  await cluster.settle(cluster.addCoordinator({ requestScoped: true }).coordinator.accept(cluster.request()));
  const other = stepsGraph(() => {});
  await cluster.addWorker("b", { graphs: [{ ...other, name: "another" }] });
  const unrelated = cluster.addCoordinator({ workers: ["b"] }).coordinator;
  await cluster.settle(unrelated.connect());
  expect(await cluster.until(() => ran.length > 0, 10_000)).toBe(false);
  expect(cluster.runState()).toMatchObject({ status: "queued", attempt: 1, coordinator: "anyone" });
  await cluster.settle(cluster.addCoordinator().coordinator.connect());
  expect(await cluster.until(() => ran.length > 0, 2_000)).toBe(false);
  expect(await cluster.until(() => ran.length === 3, 3_000)).toBe(true);
});

test("a preview's coordinator adopts only the runs that a preview accepted", async () => {
  const { cluster, ran } = setUp(10);
  await cluster.addWorker("a");
  const accept = (id: string) =>
    cluster.settle(
      cluster
        .addCoordinator({ requestScoped: true })
        .coordinator.accept({ ...cluster.request(), runId: id, threadId: id }),
    );
  await accept("copied");
  vi.stubEnv("VERCEL_ENV", "preview");
  await accept("own");
  const { coordinator } = cluster.addCoordinator();
  vi.unstubAllEnvs();
  await cluster.settle(coordinator.connect());
  expect(await cluster.until(() => ran.length > 3, 30_000)).toBe(false);
  const runs = await cluster.settle(coordinator.saver.listRuns({ limit: 10 }));
  expect(runs.map(({ spec, state }) => `${spec.runId} ${state.status}`)).toEqual(["copied queued", "own succeeded"]);
});
