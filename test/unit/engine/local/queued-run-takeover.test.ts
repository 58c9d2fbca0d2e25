/** A queued run whose process has died is started once, however many processes find it at the same moment. */
import { expect, test } from "vitest";
import { LocalRunner } from "../../../../src/engine/local/local-runner.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

test.each([2, 8])("%i processes that take over one queued run start it once", async (count) => {
  const started: string[] = [];
  const firstStart = Promise.withResolvers<void>();
  const plan = stepsGraph(async (name) => {
    started.push(name);
    firstStart.resolve();
    await cluster.sim.sleep(500);
  });
  const cluster: TestCluster = new TestCluster(plan);
  const processes = Array.from({ length: count }, (_, n) => new SimProcess(cluster.sim, `application-${n}`));
  const spec = buildRunSpec(cluster.request(), processes[0]!.ports);
  const store = cluster.world.open();
  await store.admit({ spec, coordinator: null, whenBusy: "reject" });

  // Every process decides to take the run over. The first then starts it, before the others' writes reach the store.
  const deciding = new Set(processes);
  const allDecided = Promise.withResolvers<void>();
  const ends = processes.map(async (proc) => {
    const saver = cluster.world.saver(proc);
    const arrive = () => {
      if (deciding.delete(proc) && deciding.size === 0) allDecided.resolve();
      return proc === processes[0] ? allDecided.promise : firstStart.promise;
    };
    const gated = overrideMethods<Saver>(saver, {
      claim: (request) => arrive().then(() => saver.claim(request)),
      updateRun: (runId, next) => arrive().then(() => saver.updateRun(runId, next)),
    });
    const handle = await new LocalRunner({ plan, saver: gated, ports: proc.ports, leaseMs: 3_000 }).join(
      spec.runId,
      [],
    );
    return (await handle.end).status;
  });

  expect(await cluster.settle(Promise.all(ends))).toEqual(Array(count).fill("succeeded"));
  expect(started).toEqual(["one", "two", "three"]);
});
