/** The metrics that alerts and autoscalers read, in virtual time. */
import { expect, test } from "vitest";
import { deduplicateRunMetrics } from "../../../adapters/host/telemetry/deduplicate-run-metrics.ts";
import { withStoreMetrics } from "../../../adapters/host/telemetry/store-metrics.ts";
import { ClusterLimits } from "../../../src/cluster/coordinator/queue/cluster-scope/cluster-limits.ts";
import type { QueueOptions } from "../../../src/cluster/coordinator/queue/limits.ts";
import { countStartableRuns } from "../../../src/cluster/placement/count-startable-runs.ts";
import { AgentmaticError, Annotation, MemorySaver, type Saver, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { readQueueDepths } from "../../../src/run/store/queue-depth-reports.ts";
import { PrometheusTextMetrics } from "../../../src/run/telemetry/metrics/prometheus-text.ts";
import type { WorkerInfo } from "../../../src/run/worker-protocol-types.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { TestCluster } from "./test-cluster.ts";

/** Starts a worker with two slots for the graphs "a" and "b", whose runs take a minute. */
async function startCluster(queue: QueueOptions = {}) {
  const [a, b] = ["a", "b"].map((name) =>
    new StateGraph({ n: Annotation<number>() })
      .addNode("work", () => cluster.sim.sleep(60_000))
      .addEdge(START, "work")
      .plan({ name }),
  );
  const cluster: TestCluster = new TestCluster(a!);
  const store = overrideMethods(cluster.world.open(), { shared: true });
  cluster.world.open = () => store;
  const metrics = new PrometheusTextMetrics();
  const { worker } = await cluster.addWorker("w", { slots: 2, graphs: [a!, b!], metrics });
  const { coordinator } = cluster.addCoordinator({ queue, ClusterLimits, metrics: deduplicateRunMetrics(metrics) });
  let count = 0;
  const submit = async (runs: number, fields: object = {}, { name, version } = a!) => {
    for (const end = count + runs; count < end; count++) {
      const ids = { runId: `r${count}`, threadId: `t${count}` };
      await cluster.settle(coordinator.start(cluster.request({ ...ids, graph: { name, version }, ...fields })));
    }
  };
  const demand = async (overrides: Partial<WorkerInfo> = {}) => {
    await cluster.advance(6_000);
    return countStartableRuns(await readQueueDepths(store), { ...worker.info, ...overrides });
  };
  const series = (name: string) => metrics.render().match(new RegExp(`(?<=^agentmatic_${name})\\{.*`, "gm"));
  return { cluster, worker, coordinator, b: b!, submit, demand, series };
}

test.each(["coordinator", "cluster"] as const)("demand stops at a key's concurrency, with scope %s", async (scope) => {
  const { submit, demand, b } = await startCluster({
    scope,
    keys: { full: { concurrency: 2 }, roomy: { concurrency: 3 } },
  });
  await submit(10, { key: "full" });
  expect(await demand()).toBe(0);
  await submit(5, { key: "roomy" });
  await submit(5, { key: "roomy" }, b);
  // A key's cluster-wide usage is read in the background.
  expect(await demand()).toBe(3);
  await submit(4);
  expect(await demand()).toBe(7);
});

test("demand stops at a key's rate", async () => {
  const { submit, demand } = await startCluster({ perKey: { rate: { perMinute: 1, burst: 5 } } });
  await submit(20, { key: "acme" });
  expect(await demand()).toBe(3);
});

test("a pool's demand leaves out the graphs that it does not serve", async () => {
  const { submit, demand, worker, b } = await startCluster();
  await submit(5);
  await submit(7, {}, b);
  const [onlyA, onlyB] = worker.info.graphs.map((graph) => ({ graphs: [graph] }));
  expect([await demand(), await demand(onlyA), await demand(onlyB)]).toEqual([10, 3, 7]);
});

test("the whole queue of a coordinator before 0.5 is demand", async () => {
  const { worker } = await startCluster();
  const report = { key: "queue/old", version: "1", coordinatorId: "old", waiting: 9, stranded: [] };
  expect(countStartableRuns([report], worker.info)).toBe(9);
});

test("each run is counted once, whether a worker or the coordinator ends it", async () => {
  const { cluster, coordinator, submit, series } = await startCluster();
  await submit(1);
  // The first of these times out on the worker, and the others in the queue.
  await submit(1, { deadlineMs: 20_000 });
  await submit(3, { deadlineMs: 5_000 });
  await submit(1);
  await cluster.settle(coordinator.cancel("r5"));
  await cluster.settle(coordinator.cancel("r5"));
  await cluster.advance(70_000);
  expect(
    series("runs_total")!
      .filter((line) => !line.endsWith(" 0"))
      .sort(),
  ).toEqual(['{status="cancelled",graph="a"} 1', '{status="failed",graph="a"} 4', '{status="succeeded",graph="a"} 1']);
});

test("rejected submissions are counted by code", async () => {
  const { cluster, submit, series } = await startCluster({ max: 1 });
  await expect(submit(4)).rejects.toMatchObject({ code: "ResourceExhausted" });
  await cluster.advance(130_000);
  cluster.world.onCall = (_proc, method) => {
    if (method === "admit") throw new AgentmaticError("Unavailable", "the database is read-only");
  };
  await expect(submit(1)).rejects.toMatchObject({ code: "Unavailable" });
  expect(series("rejected_submissions_total")).toEqual(['{code="ResourceExhausted"} 1', '{code="Unavailable"} 1']);
});

test("store failures are counted and their cause is logged once, but a fence is no failure", async () => {
  const errors = [new AgentmaticError("FencedOut", "stale"), new AgentmaticError("Unavailable", "the disk is full")];
  const failing = overrideMethods<Saver>(new MemorySaver(), {
    commit: () => errors.map((error) => ({ ok: false, error })),
  });
  const metrics = new PrometheusTextMetrics();
  const logged: unknown[] = [];
  const logger = { log: (_level: string, _message: string, fields?: object) => void logged.push(fields) };
  const saver = withStoreMetrics(failing, metrics, { ...systemPorts, logger });
  await saver.commit([]);
  await saver.commit([]);
  expect(metrics.render()).toContain('agentmatic_store_failures_total{operation="write"} 2\n');
  expect(logged).toEqual([{ operation: "write", code: "Unavailable", error: "the disk is full" }]);
});
