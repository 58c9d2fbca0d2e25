/** Limits that the workers of a cluster share, in virtual time. */
import { expect, test } from "vitest";
import { maxWaitingParents } from "../../../src/cluster/worker/waiting-parents.ts";
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import type { LimitPolicy } from "../../../src/engine/policy/rate-limit/limit-policy.ts";
import { Annotation, END, START, StateGraph } from "../../../src/mod.ts";
import { rateLimitExcess } from "../../support/measure/rate-limit-excess.ts";
import { TestCluster } from "./test-cluster.ts";

test("workers reuse a shared rate limit across runs, reaching the full rate with few store writes", async () => {
  const limit = { name: "crm", requests: { perMinute: 600, burst: 60 } };
  const timesMs: number[] = [];
  const plan = new StateGraph({ n: Annotation<number>() })
    .addNode("call", () => void timesMs.push(cluster.sim.nowMs), { sharedLimit: limit })
    .addEdge(START, "call")
    .plan({ name: "calls" });
  const cluster: TestCluster = new TestCluster(plan);
  // Mark the store as shared, like a real one, so that workers cache state between runs.
  const open = cluster.world.saver.bind(cluster.world);
  cluster.world.saver = (proc) =>
    new Proxy(open(proc), { get: (saver, key) => key === "shared" || (Reflect.get(saver, key) as unknown) });
  await cluster.addWorker("w0", { slots: 20 });
  await cluster.addWorker("w1", { slots: 20 });
  let writes = 0;
  cluster.world.onCall = (_proc, key) => {
    if (key === "putDocument") writes++;
  };
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.connect());
  const runs = Array.from({ length: 400 }, (_, i) => cluster.request({ runId: `r${i}`, threadId: `t${i}` }));
  await cluster.settle(Promise.all(runs.map(async (run) => (await coordinator.start(run)).end)), 600_000);
  expect(timesMs.length).toBe(400);
  expect(rateLimitExcess(timesMs, 600, 60)).toBeLessThanOrEqual(1e-6);
  const seconds = (timesMs.at(-1)! - timesMs[0]!) / 1_000;
  console.log(`400 calls took ${seconds.toFixed(0)} s (minimum 34 s) and ${writes} writes`);
  expect(seconds).toBeLessThan(45);
  expect(writes).toBeLessThan(200);
});

/** Starts `count` runs of the key "acme" whose node waits for a limit of one call a minute, on a worker with two slots. */
async function startWaiters(count: number, concurrency?: number) {
  const sharedLimit = { name: "crm", requests: { perMinute: 1 }, maxWaitMs: 86_400_000 };
  const graph = (name: string, options = {}) =>
    new StateGraph({ n: Annotation<number>() })
      .addNode("call", () => {}, options)
      .addEdge(START, "call")
      .plan({ name });
  const other = graph("other");
  const cluster = new TestCluster(graph("limited", { sharedLimit }));
  const { worker } = await cluster.addWorker("w", { slots: 2, graphs: [cluster.plan, other] });
  const { coordinator } = cluster.addCoordinator(concurrency ? { queue: { perKey: { concurrency } } } : {});
  const start = (runId: string, fields = {}) =>
    coordinator.start(cluster.request({ runId, threadId: runId, ...fields }));
  // The first run takes the only permit.
  await cluster.settle((await cluster.settle(start("first"))).end);
  const runs = await cluster.settle(
    Promise.all(Array.from({ length: count }, (_, n) => start(`r${n}`, { key: "acme" }))),
  );
  await cluster.advance(15_000);
  const startOther = () => start("other", { graph: { name: "other", version: other.version } });
  return { cluster, worker, coordinator, runs, startOther };
}

test("runs that wait for a limit leave their slots to other runs, and finish in their first attempt", async () => {
  const { cluster, worker, runs, startOther } = await startWaiters(4);
  expect([worker.active, worker.occupied]).toEqual([4, 0]);
  expect(await cluster.settle((await cluster.settle(startOther())).end, 2_000)).toMatchObject({ status: "succeeded" });
  const ends = await cluster.settle(Promise.all(runs.map(({ end }) => end)), 600_000);
  expect(ends).toMatchObject(Array(4).fill({ status: "succeeded", attempt: 1 }));
  expect([worker.active, worker.occupied, worker.free]).toEqual([0, 0, 2]);
});

test("waiters beyond the limit on resident runs keep their slots", async () => {
  const { worker, coordinator } = await startWaiters(maxWaitingParents + 5);
  expect([worker.active, worker.occupied, coordinator.queueDepth]).toEqual([maxWaitingParents + 2, 2, 3]);
});

test("a waiter still counts against its key's concurrency", async () => {
  const { worker, coordinator } = await startWaiters(5, 3);
  expect([worker.active, worker.occupied, coordinator.queueDepth]).toEqual([3, 0, 2]);
});

/** Runs a batch on a worker with four slots, and returns the errors of its runs. */
async function runBatch(plan: Plan, runs: number) {
  const cluster = new TestCluster(plan);
  await cluster.addWorker("w", { slots: 4 });
  const { coordinator } = cluster.addCoordinator();
  const run = async (runId: string) => (await coordinator.start(cluster.request({ runId, threadId: runId }))).end;
  const ends = await cluster.settle(Promise.all(Array.from({ length: runs }, (_, n) => run(`r${n}`))), 3_600_000);
  return ends.flatMap(({ error }) => error?.message ?? []);
}

const oneAtATime = (perMinute: number, options = {}) => ({
  name: "crm",
  requests: { perMinute, burst: 1 },
  ...options,
});
const createState = () => new StateGraph({ n: Annotation<number>() });
const repeatCall = (steps: number, sharedLimit: LimitPolicy) =>
  createState()
    .addNode("call", ({ n = 0 }) => ({ n: n + 1 }), { sharedLimit })
    .addEdge(START, "call")
    .addConditionalEdges("call", ({ n }) => (n < steps ? "call" : END));
const waitInNode = (timeout: number) =>
  createState()
    .addNode("call", async (_state, ctx) => void (await ctx.limit(oneAtATime(60))), { timeout })
    .addEdge(START, "call");
const waitInSubgraph = (timeout: number) =>
  createState()
    .addNode("sub", repeatCall(1, oneAtATime(60)).compile(), { timeout })
    .addEdge(START, "sub");

test.each([
  ["the default maxWaitMs", repeatCall(1, oneAtATime(4))],
  ["a maxWaitMs in several steps", repeatCall(3, oneAtATime(60, { maxWaitMs: 10_000 }))],
  ["the timeout of the node that waits", waitInNode(10_000)],
  ["the timeout of an enclosing node", waitInSubgraph(10_000)],
])("released slots make no run of a batch exceed %s", async (_what, graph) => {
  expect(await runBatch(graph.plan({ name: "limited" }), 30)).toEqual([]);
});

test("a wait behind fewer runs than slots counts against maxWaitMs and timeouts", async () => {
  const limited = repeatCall(1, oneAtATime(1, { maxWaitMs: 90_000 })).plan({ name: "limited" });
  expect(await runBatch(limited, 10)).toEqual(Array(8).fill(expect.stringContaining("maxWaitMs (90000 ms)")));
  const errors = await runBatch(waitInNode(1_500).plan({ name: "limited" }), 10);
  expect(errors).toContainEqual(expect.stringContaining("did not finish within 1500 ms"));
});
