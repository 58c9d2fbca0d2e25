/** Tests `queue.scope: "cluster"` with three coordinators in virtual time. Never regenerate the fixture. */
import { readFileSync } from "node:fs";
import { expect, onTestFinished, test, vi } from "vitest";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { ClusterLimits } from "../../../src/cluster/coordinator/queue/cluster-scope/cluster-limits.ts";
import type { KeyLimits, QueueOptions } from "../../../src/cluster/coordinator/queue/limits.ts";
import type { AgentmaticError } from "../../../src/errors.ts";
import { entrypoint, MemorySaver } from "../../../src/mod.ts";
import { decodeQuota, quotaKey } from "../../../src/run/store/quota-document.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { erase } from "../../../src/storage/retention/erasure/erasure.ts";
import { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { generator, givenSeed } from "../../support/seed.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

const withFields = (saver: Saver, fields: object) =>
  new Proxy(saver, { get: (target, key) => Reflect.get(key in fields ? fields : target, key) });

function addReplica(cluster: TestCluster, perKey: KeyLimits, scope: QueueOptions["scope"] = "cluster") {
  const proc = new SimProcess(cluster.sim, `coordinator-${cluster.sim.id()}`);
  const coordinator = new CoordinatorCore({
    saver: withFields(cluster.world.saver(proc), { shared: true }),
    dialer: cluster.world.dialer(proc),
    workers: cluster.addresses,
    ports: proc.ports,
    heartbeatTimeoutMs: 1_500,
    takeoverMs: 3_000,
    queue: { scope, perKey, keys: { unlimited: {} } },
    ClusterLimits,
  });
  coordinator.connect().catch(() => undefined);
  const start = (runId: string, key = "acme") => coordinator.start(cluster.request({ runId, threadId: runId, key }));
  return { coordinator, proc, start };
}

/** A run is active from the start of its first node until its last node runs. */
async function createCluster(runMs: number) {
  const active = new Set<string>();
  const seen = { peak: 0, starts: new Map<string, number>() };
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (name, { runId }) => {
      if (name === "three") active.delete(runId);
      if (name !== "one") return;
      if (!seen.starts.has(runId)) seen.starts.set(runId, cluster.sim.nowMs);
      seen.peak = Math.max(seen.peak, active.add(runId).size);
      await cluster.sim.sleep(runMs);
    }),
  );
  await cluster.addWorker("w", { slots: 30 });
  const allSucceeded = () => [...cluster.world.store.runs.values()].every(({ state }) => state.status === "succeeded");
  const quotas = () => cluster.world.open().listDocuments({ prefix: "quota/", limit: 10 });
  return { cluster, seen, allSucceeded, quotas };
}

test.each([
  ["coordinator", 6],
  ["cluster", 2],
] as const)("with scope %s, three replicas with a concurrency of 2 execute %i runs at once", async (scope, peak) => {
  const { cluster, seen, allSucceeded, quotas } = await createCluster(2_000);
  const replicas = [0, 1, 2].map(() => addReplica(cluster, { concurrency: 2 }, scope));
  for (let i = 0; i < 12; i++) await cluster.settle(replicas[i % 3]!.start(`r${i}`));
  expect(await cluster.until(allSucceeded, 16_000)).toBe(true);
  expect(seen.peak).toBe(peak);
  await cluster.advance(500);
  expect(await quotas()).toEqual([]);
});

test("a preview's run does not wait for the permits that production's runs hold", async () => {
  const { cluster, seen } = await createCluster(10_000);
  await cluster.settle(addReplica(cluster, { concurrency: 1 }).start("production"));
  await cluster.advance(1_000);
  vi.stubEnv("AGENTMATIC_PREVIEW", "change");
  onTestFinished(() => void vi.unstubAllEnvs());
  const preview = addReplica(cluster, { concurrency: 1 });
  for (const runId of ["first", "second"]) await cluster.settle(preview.start(runId));
  await cluster.advance(3_000);
  expect([...seen.starts.keys()]).toEqual(["production", "first"]);
});

const replayed = givenSeed();
const seeds = replayed === undefined ? [1, 2, 3, 4, 5, 6] : [replayed];

test.each(seeds)("limits hold and no permit leaks while coordinators are killed and frozen (seed %i)", async (seed) => {
  const random = generator(seed);
  const { cluster, seen, allSucceeded, quotas } = await createCluster(200 + random() * 2_000);
  const limits = { concurrency: 2, waiting: 100, rate: { perMinute: 600 } };
  const replicas = [0, 1, 2].map(() => addReplica(cluster, limits));
  for (let i = 0; i < 24; i++) await cluster.settle(replicas[i % 3]!.start(`r${i}`));
  let kills = 0;
  cluster.world.faultRate = 0.02;
  cluster.world.onCall = (proc, method) => {
    const index = replicas.findIndex((replica) => replica.proc === proc);
    if (index < 0 || random() > (method === "putDocument" ? 0.15 : 0.01)) return;
    // The fault comes just before or just after the call takes effect.
    cluster.sim.after(random() * 8, () => {
      if (!proc.alive) return;
      if (random() < 0.3) {
        proc.pause();
        return void cluster.sim.after(random() * 8_000, () => proc.resume());
      }
      kills++;
      proc.kill();
      replicas[index] = addReplica(cluster, limits);
    });
  };
  await cluster.until(allSucceeded, 40_000);
  cluster.world.faultRate = 0;
  cluster.world.onCall = () => {};
  await cluster.advance(100);
  addReplica(cluster, limits);

  expect(await cluster.until(allSucceeded, 120_000)).toBe(true);
  expect(kills).toBeGreaterThan(1);
  expect(seen.peak).toBe(2);
  expect(cluster.sim.problems).toEqual([]);
  await cluster.advance(70_000);
  expect(await quotas()).toEqual([]);
});

test("the waiting limit holds for concurrent admissions, and a dead replica's places become free", async () => {
  const { cluster, allSucceeded } = await createCluster(5_000);
  const replicas = [0, 1, 2].map(() => addReplica(cluster, { concurrency: 1, waiting: 4 }));
  const admit = async (prefix: string, count: number) => {
    await cluster.settle(replicas[0]!.start(`${prefix}-first`));
    await cluster.until(() => cluster.runState(`${prefix}-first`).status === "running");
    const starts = Array.from({ length: 12 }, (_, i) => replicas[count - 1 - (i % count)]!.start(`${prefix}${i}`));
    const codes = starts.map((start) => start.then(() => "accepted").catch(({ code }: AgentmaticError) => code));
    return (await cluster.settle(Promise.all(codes))).sort();
  };
  const expected = [...Array(8).fill("ResourceExhausted"), ...Array(4).fill("accepted")];
  expect(await admit("a", 3)).toEqual(expected);
  for (const { proc } of replicas.slice(1)) proc.kill();
  expect(await cluster.until(allSucceeded)).toBe(true);
  await cluster.advance(100);
  expect(await admit("b", 1)).toEqual(expected);
});

test("the rate holds over all replicas, and restarting them does not refill it", async () => {
  const { cluster, seen, allSucceeded } = await createCluster(10);
  const limits = { rate: { perMinute: 30, burst: 2 } };
  const replicas = [0, 1, 2].map(() => addReplica(cluster, limits));
  for (let i = 0; i < 12; i++) await cluster.settle(replicas[i % 3]!.start(`r${i}`));
  await cluster.advance(5_000);
  for (const { proc } of replicas) proc.kill();
  for (const _ of replicas) addReplica(cluster, limits);
  expect(await cluster.until(allSucceeded, 30_000)).toBe(true);
  const starts = [...seen.starts.values()];
  for (const [i, startMs] of starts.entries())
    for (let j = i + 2; j < starts.length; j++) expect(starts[j]! - startMs).toBeGreaterThan((j - i - 1) * 2_000 - 100);
});

test("one replica's backlog does not starve another replica's run of the same key", async () => {
  const { cluster, seen } = await createCluster(300);
  const [busy, other] = [0, 1].map(() => addReplica(cluster, { concurrency: 1 }));
  await cluster.settle(Promise.all(Array.from({ length: 40 }, (_, i) => busy!.start(`r${i}`))));
  await cluster.settle(other!.start("late"));
  expect(await cluster.until(() => seen.starts.has("late"), 2_500)).toBe(true);
});

/** With `isHidden`, a task awaits the child through a native promise, so the parent cannot be suspended. */
async function startParent(isHidden = false) {
  const child = entrypoint("child", async () => "done");
  const parent = entrypoint("parent", async (_: unknown, ctx) => {
    await cluster.sim.sleep(500);
    const result = (async () => await ctx.runChild(child, 0))();
    return await (isHidden ? ctx.task("await", () => result) : result);
  });
  const cluster: TestCluster = new TestCluster(parent.plan);
  await cluster.addWorker("w", { graphs: [parent.plan, child.plan], slots: 10 });
  const first = addReplica(cluster, { concurrency: 1 });
  await cluster.settle(first.start("r"));
  await cluster.until(() => cluster.runState().status === "running");
  return { cluster, first, childGraph: { name: child.plan.name, version: child.plan.version } };
}

test("a waiting parent leaves its permit to its child", async () => {
  const { cluster, first } = await startParent();
  new RunsService(first.coordinator).startTimers();
  const runs = () => [...cluster.world.store.runs.values()].map(({ spec, state }) => `${spec.key} ${state.status}`);
  await cluster.until(() => runs()[0] === "acme succeeded", 3_000);
  expect(runs()).toEqual(["acme succeeded", "acme succeeded"]);
});

test.each(["coordinator", "cluster"] as const)("parents that continue keep to the limit (scope %s)", async (scope) => {
  let [active, peak, finished] = [0, 0, 0];
  const work = async (ms: number) => {
    peak = Math.max(peak, ++active);
    await cluster.sim.sleep(ms);
    active--;
  };
  const child = entrypoint("child", () => work(10));
  const parent = entrypoint("parent", async (_: unknown, ctx) => {
    await ctx.runChild(child, 0);
    await work(1_000);
    finished++;
  });
  const cluster: TestCluster = new TestCluster(parent.plan);
  await cluster.addWorker("w", { graphs: [parent.plan, child.plan], slots: 30 });
  const { coordinator, start } = addReplica(cluster, { concurrency: 2 }, scope);
  new RunsService(coordinator).startBackgroundJobs();
  await cluster.settle(Promise.all(Array.from({ length: 12 }, (_, n) => start(`r${n}`))));
  await cluster.until(() => finished === 12, 30_000);
  expect({ finished, peak }).toEqual({ finished: 12, peak: 2 });
});

test("a parent that cannot be suspended does not keep its child from starting", async () => {
  const { cluster, first } = await startParent(true);
  new RunsService(first.coordinator).startBackgroundJobs();
  expect(await cluster.until(() => cluster.runState().status === "succeeded", 10_000)).toBe(true);
});

test("a parent that began to wait after its coordinator died holds no permit", async () => {
  const { cluster, first, childGraph: graph } = await startParent(true);
  first.proc.kill();
  const { coordinator } = addReplica(cluster, { concurrency: 1 });
  await cluster.settle(coordinator.start(cluster.request({ runId: "next", threadId: "next", key: "acme", graph })));
  await cluster.until(() => cluster.runState("next").status === "succeeded");
  // The parent is still on its worker. A suspension would have freed the permit too.
  expect([cluster.runState("next").status, cluster.runState().status]).toEqual(["succeeded", "running"]);
});

test("erasure removes a person's quota and permits, and keeps the usage of others", async () => {
  const { cluster, seen, quotas } = await createCluster(60_000);
  const { coordinator, proc } = addReplica(cluster, { concurrency: 2, rate: { perMinute: 1, burst: 2 } });
  for (const [runId, user, key] of [
    ["own", "mia", "mia"],
    ["custom", "mia", "mia@example.com"],
    ["shared", "mia", "team"],
    ["other", "bob", "team"],
  ] as const)
    await cluster.settle(coordinator.start(cluster.request({ runId, threadId: runId, key, context: { user } })));
  await cluster.until(() => seen.starts.size === 4);
  proc.kill();
  const before = decodeQuota((await quotas()).find(({ key }) => key === quotaKey("team")));
  expect([(await quotas()).length, before.permits.size]).toEqual([3, 2]);

  await erase(cluster.world.open(), { user: "mia" }, { cancel: true });
  expect((await quotas()).map(decodeQuota)).toEqual([{ ...before, permits: new Map([["other", 1]]) }]);
});

test("runs without limits never touch a quota", async () => {
  const { cluster, allSucceeded } = await createCluster(10);
  const open = cluster.world.open;
  const keys: string[] = [];
  cluster.world.open = () => {
    const saver = open();
    const getDocument = saver.getDocument.bind(saver);
    saver.getDocument = (key) => {
      keys.push(key);
      return getDocument(key);
    };
    return saver;
  };
  const { start, coordinator } = addReplica(cluster, { concurrency: 1, waiting: 1 });
  await cluster.settle(Promise.all([start("a", "unlimited"), coordinator.start(cluster.request())]));
  expect(await cluster.until(allSucceeded)).toBe(true);
  expect(keys.filter((key) => key.startsWith("quota/"))).toEqual([]);
  await cluster.settle(start("b"));
  expect(keys).toContain(quotaKey("acme"));
});

test("rejects stores and limits that cannot be shared", () => {
  const cluster = new TestCluster(stepsGraph(() => {}));
  const create = (saver: Saver, queue: QueueOptions = { scope: "cluster" }) =>
    cluster.addCoordinator({ saver, queue, ClusterLimits });
  const zones = new Map(["eu", "us"].map((zone) => [zone, new MemorySaver()]));
  expect(() => create(new MemorySaver())).toThrow(/queue\.scope.*memory store/);
  expect(() => create(withFields(new MemorySaver(), { shared: true, zones }))).toThrow(/queue\.scope.*zones/);
  expect(() => create(new MemorySaver(), { scope: "all" as never })).toThrow(/queue\.scope/);
  expect(() => addReplica(cluster, { concurrency: 501 })).toThrow(/queue\.perKey\.concurrency.*500/);
});

test("reads a stored quota of format 1", () => {
  const { key, value } = JSON.parse(
    readFileSync(new URL("../../fixtures/documents/quota.json", import.meta.url), "utf8"),
  );
  expect(quotaKey("acme")).toBe(key);
  expect(decodeQuota({ key, version: "v1", value: new TextEncoder().encode(JSON.stringify(value)) })).toEqual({
    permits: new Map([["r1", 2]]),
    waiting: new Map([["c1", { count: 3, atMs: 1798720000000 }]]),
    blocked: new Map([["c1", { sinceMs: 1798720000000, untilMs: 1798720004000 }]]),
    fullMs: 1798720001000,
  });
});
