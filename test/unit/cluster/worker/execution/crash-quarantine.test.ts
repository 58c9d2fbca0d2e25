/** Runs that crash their worker, among healthy runs in one long step. Time is virtual. */
import { expect, test } from "vitest";
import type { CoordinatorCore } from "../../../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../../../src/cluster/worker/worker.ts";
import { isTerminal } from "../../../../../src/run/run-record.ts";
import type { RunRequest } from "../../../../../src/run/runner-interface.ts";
import { SimProcess } from "../../../../simulation/cluster/simulated-cluster.ts";
import { stepsGraph, TestCluster } from "../../test-cluster.ts";

const stepMs = 20_000;
const healthy = Array.from({ length: 12 }, (_, index) => `healthy-${index}`);

/** A cluster that restarts crashed workers. Runs named `bad…` crash theirs after `crashAfterMs`. */
async function startCluster({ workers = 1, coordinators = 1, crashAfterMs = 300 } = {}) {
  const live = new Map<string, { readonly worker: Worker; readonly proc: SimProcess }>();
  const cluster = new TestCluster(
    stepsGraph(async (name, { runId, config }) => {
      if (name !== "one") return;
      const proc = config.proc as SimProcess;
      const bad = runId.startsWith("bad");
      await new Promise<void>((resolve) => proc.ports.timers.after(bad ? crashAfterMs : stepMs, resolve));
      if (bad) kill(proc.name);
    }),
  );
  const { sim, world } = cluster;

  async function startWorker(address: string): Promise<void> {
    const proc = new SimProcess(sim, address);
    const worker = new Worker({
      graphs: [cluster.plan],
      saver: world.saver(proc),
      ports: proc.ports,
      config: { proc },
    });
    await worker.start();
    live.set(address, { worker, proc });
    world.endpoints.set(address, { endpoint: worker.endpoint, proc });
  }

  function kill(address: string): void {
    const { proc } = live.get(address)!;
    proc.kill();
    for (const link of world.links) if (link.worker === proc) link.cut();
    sim.after(500, () => void startWorker(address));
  }

  cluster.addresses.push(...Array.from({ length: workers }, (_, index) => `w${index}`));
  await cluster.settle(Promise.all(cluster.addresses.map(startWorker)));
  const allCoordinators: CoordinatorCore[] = Array.from(
    { length: coordinators },
    () => cluster.addCoordinator({ heartbeatTimeoutMs: 3_000 }).coordinator,
  );
  await cluster.settle(Promise.all(allCoordinators.map((coordinator) => coordinator.connect())));
  const withStatus = (status: string) =>
    [...world.store.runs].filter(([, { state }]) => state.status === status).map(([runId]) => runId);
  return {
    cluster,
    coordinator: allCoordinators[0]!,
    worker: () => live.get("w0")!.worker,
    withStatus,
    async submit(runIds: readonly string[], fields: Partial<RunRequest> = {}): Promise<void> {
      for (const [index, runId] of runIds.entries()) {
        await cluster.settle(
          allCoordinators[index % coordinators]!.start(cluster.request({ runId, threadId: runId, ...fields })),
        );
      }
    },
    /** Kills the first worker `times` times, and returns shortly after its successor has the runs. */
    async killRepeatedly(times: number): Promise<void> {
      await cluster.settle(sim.sleep(500));
      for (let count = 0; count < times; count++) {
        kill("w0");
        await cluster.until(() => live.get("w0")!.proc.alive && live.get("w0")!.worker.active > 0);
        await cluster.settle(sim.sleep(500));
      }
    },
    allEndWithin: (limitMs: number) =>
      cluster.until(() => [...world.store.runs.values()].every(({ state }) => isTerminal(state.status)), limitMs),
  };
}

// Retrying the healthy runs one by one would take 240 s.
test.each([
  { workers: 1, coordinators: 1, position: 12 },
  { workers: 1, coordinators: 1, position: 0 },
  { workers: 1, coordinators: 3, position: 6 },
  { workers: 2, coordinators: 1, position: 12 },
  { workers: 3, coordinators: 2, position: 0 },
])("only the culprit is dead-lettered, and its neighbours still run concurrently: %o", async (options) => {
  const harness = await startCluster(options);
  await harness.submit(healthy.toSpliced(options.position, 0, "bad"));
  expect(await harness.allEndWithin(100_000)).toBe(true);
  expect(harness.withStatus("dead")).toEqual(["bad"]);
  expect(harness.withStatus("succeeded")).toEqual(healthy);
});

test.each([
  { crashAfterMs: 15_000, maxAttempts: 5 },
  { crashAfterMs: 300, maxAttempts: 5 },
  { crashAfterMs: 300, maxAttempts: 2 },
])("several culprits harm no healthy run: %o", async ({ crashAfterMs, maxAttempts }) => {
  const harness = await startCluster({ crashAfterMs });
  await harness.submit(["bad-first", ...healthy, "bad-last"], { maxAttempts });
  await harness.allEndWithin(600_000);
  expect(harness.withStatus("dead")).toEqual(["bad-first", "bad-last"]);
  expect(harness.withStatus("succeeded")).toEqual(healthy);
});

test.each([1, 2])("all runs resume at once after %i ordinary kills", async (kills) => {
  const harness = await startCluster();
  await harness.submit(healthy);
  await harness.killRepeatedly(kills);
  expect(harness.withStatus("running")).toEqual(healthy);
});

test("a new culprit cannot join a suspect on its last attempt", async () => {
  const harness = await startCluster();
  await harness.submit(["suspect"], { maxAttempts: 2 });
  await harness.killRepeatedly(2);
  await harness.submit(["bad"]);
  await harness.allEndWithin(100_000);
  expect(harness.withStatus("succeeded")).toEqual(["suspect"]);
});

test("a waiting suspect can be cancelled, times out, and is handed back by a drain", async () => {
  const harness = await startCluster();
  const { cluster } = harness;
  await harness.submit(["first", "cancelled", "drained"], { maxAttempts: 2 });
  await harness.submit(["late"], { maxAttempts: 2, deadlineMs: 10_000 });
  await harness.killRepeatedly(2);
  await cluster.settle(harness.coordinator.cancel("cancelled"));
  await cluster.until(() => cluster.runState("late").status === "failed");
  expect(cluster.runState("late").outcome?.error?.code).toBe("DeadlineExceeded");
  expect(harness.withStatus("cancelled")).toEqual(["cancelled"]);
  void harness.worker().drain(stepMs);
  await cluster.until(() => harness.worker().active === 1);
  expect(harness.withStatus("running")).toEqual(["first"]);
  expect(cluster.runState("drained")).toMatchObject({ status: "queued", poison: 1 });
});
