/** A signal narrows a thread's rule while a worker outside the new rule has the thread's claim. */
import { expect, test } from "vitest";
import type { NodeContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import { MemorySaver } from "../../../../src/mod.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

const [eu, us] = ["eu-west-1", "us-east-1"];

/** Only the worker in the US is running at first. */
async function startCluster(onStep: (region: string, name: string, context: NodeContext) => unknown) {
  const graphIn = (region: string) => stepsGraph((name, context) => onStep(region, name, context));
  const cluster = new TestCluster(graphIn(us));
  cluster.world.open = () => new MemorySaver({ store: cluster.world.store, region: eu });
  const { proc } = await cluster.addWorker(us, { region: us });
  const { coordinator } = cluster.addCoordinator({ region: eu, workers: [us, eu] });
  const service = new RunsService(coordinator);
  service.startTimers();
  await cluster.settle(coordinator.start(cluster.request()));
  const signal = (payload: string, context = {}) =>
    cluster.settle(service.api.signal({ threadId: "t", name: "go", payload, context }));
  const addEuWorker = () => cluster.addWorker(eu, { region: eu, graphs: [graphIn(eu)] });
  return { cluster, proc, signal, addEuWorker };
}

test("the run moves into the rule at a superstep boundary, and repeats no step", async () => {
  const steps: string[] = [];
  const gate = Promise.withResolvers<void>();
  const { cluster, signal, addEuWorker } = await startCluster(async (region, name) => {
    steps.push(`${name} in ${region}`);
    await gate.promise;
  });
  await cluster.until(() => steps.length === 1);
  await signal("restricted", { residency: "eu" });
  gate.resolve();
  await addEuWorker();
  await cluster.until(() => steps.length === 3);
  expect(steps).toEqual([`one in ${us}`, `two in ${eu}`, `three in ${eu}`]);
});

test("a node gets a signal only under the rule that came with it", async () => {
  const received: string[] = [];
  const { cluster, proc, signal, addEuWorker } = await startCluster(async (region, name, context) => {
    if (name !== "one") return;
    const payloads = await Promise.all([context.waitForSignal("go"), context.waitForSignal("go")]);
    received.push(`${payloads} in ${region}`);
  });
  await cluster.advance(10_000);
  let isClaiming = false;
  cluster.world.onCall = (caller, name) => {
    if (caller !== proc || name !== "claim" || isClaiming) return;
    isClaiming = true;
    proc.pause();
  };
  await signal("open");
  await cluster.until(() => isClaiming);
  await signal("restricted", { residency: "eu" });
  proc.resume();
  await cluster.advance(1_000);
  await addEuWorker();
  await cluster.until(() => received.length > 0);
  expect(received).toEqual([`open,restricted in ${eu}`]);
});
