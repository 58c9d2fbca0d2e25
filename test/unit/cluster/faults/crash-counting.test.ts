/** Which kills count towards `maxAttempts`, and who reports a dead letter, in virtual time (P14). */
import { expect, test } from "vitest";
import type { EndedRun } from "../../../../src/scheduler/run-end/read-ended-runs.ts";
import { RunEndReporter } from "../../../../src/scheduler/run-end/run-end-reporter.ts";
import { runView } from "../../../../src/server/runs-service/response-views.ts";
import { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

const drainMs = 25_000;

/** Submits a run whose last step lasts until `release` is called. Its first attempt makes progress, and is killed. */
async function setup(maxAttempts: number) {
  const gate = Promise.withResolvers<void>();
  let starts = 0;
  const cluster = new TestCluster(stepsGraph((name) => name === "three" && ++starts && gate.promise));
  const first = await cluster.addWorker("w");
  const { coordinator, proc } = cluster.addCoordinator();
  await cluster.settle(coordinator.start(cluster.request({ maxAttempts })));
  await cluster.until(() => starts === 1);
  first.proc.kill();
  const restart = async () => {
    const [before, started] = [starts, await cluster.addWorker("w")];
    expect(await cluster.until(() => starts > before)).toBe(true);
    return started;
  };
  return { cluster, coordinator, coordinatorProcess: proc, restart, release: gate.resolve };
}

test("a kill during a shutdown is no crash, and excuses only that attempt", async () => {
  const { cluster, restart } = await setup(2);
  const counts = [];
  for (const isDeploy of [true, true, false, true, true, false]) {
    const { worker, proc } = await restart();
    if (isDeploy) void worker.shutDown(drainMs);
    await cluster.advance(10_000);
    proc.kill();
    await cluster.advance(5_000);
    counts.push(cluster.runState().poison);
  }

  expect(counts).toEqual([0, 0, 1, 1, 1, 2]);
  expect(cluster.runState().status).toBe("dead");
  expect(cluster.runState().history.map(({ attempt }) => attempt)).toEqual([1, 2, 3, 4, 5, 6, 7]);
});

test("a run that finishes during a shutdown shows no hand-off for it", async () => {
  const { cluster, coordinator, restart, release } = await setup(1);
  const { worker } = await restart();
  const stopped = worker.shutDown(drainMs);
  await cluster.advance(1_000);
  release();
  await cluster.settle(stopped);

  const run = await cluster.settle(coordinator.saver.getRun("r"));
  expect(runView(run!)).toMatchObject({ status: "succeeded", attempt: 2, history: [{ attempt: 1 }] });
});

test.each([
  ["dead-letters", false, "dead"],
  ["cancels", true, "cancelled"],
])("a coordinator that %s the run of a dead one reports its end", async (_verb, isCancelled, status) => {
  const { cluster, coordinator, coordinatorProcess, restart } = await setup(1);
  const { proc } = await restart();
  proc.kill();
  coordinatorProcess.kill();
  const stored = cluster.world.store.runs.get("r")!;
  stored.state = { ...stored.state, cancelRequested: isCancelled };
  expect(stored.state.coordinator).toBe(coordinator.id);

  const [ended, errors] = [[] as EndedRun[], [] as unknown[]];
  const logger = {
    log: (level: string, _message: string, fields?: object) => level === "error" && errors.push(fields),
  };
  await cluster.addWorker("w");
  const successor = cluster.addCoordinator({ ports: { ...new SimProcess(cluster.sim, "next").ports, logger } });
  new RunEndReporter(successor.coordinator, (run) => ended.push(run));
  await cluster.settle(successor.coordinator.connect());
  await cluster.advance(30_000);

  expect(ended).toMatchObject([{ runId: "r", status }]);
  expect(errors).toMatchObject(isCancelled ? [] : [{ runId: "r", graph: "steps", attempts: 1 }]);
});
