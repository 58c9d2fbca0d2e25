/** Rolling updates and rollbacks of a graph, in virtual time. */

import { describe, expect, test } from "vitest";
import type { CoordinatorOptions } from "../../../../src/cluster/coordinator/options.ts";
import { DrainPolicy } from "../../../../src/cluster/worker/drain-policy.ts";
import type { WorkerOptions } from "../../../../src/cluster/worker/worker.ts";
import type { CompileOptions } from "../../../../src/engine/graph/compiler/graph-draft.ts";
import { START, StateGraph } from "../../../../src/mod.ts";
import type { SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import { handOff } from "../../../../src/run/lifecycle/state-transitions.ts";
import { currentGraph, historyMax } from "../../../../src/run/run-record.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { listChannel, stepsGraph, TestCluster } from "../test-cluster.ts";

interface Release extends CompileOptions {
  readonly version: string;
  readonly nodes: readonly string[];
  readonly channels?: readonly string[];
  /** Adds a node that finishes at once, in parallel with the first one. */
  readonly sibling?: boolean;
  /** Runs the graph as a subgraph of another one. */
  readonly nested?: boolean;
}

const v1: Release = { version: "1", nodes: ["a", "b"], channels: ["notes"] };
const v2: Release = { version: "2", nodes: ["a", "b", "c"], channels: ["notes", "receipts"] };
const stepMs = 4_000;

/** A cluster whose graph is a chain of slow nodes. Each logs its name and the version that executed it. */
function deployment(options: Partial<CoordinatorOptions> = {}) {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  const { coordinator, proc: app } = cluster.addCoordinator(options);
  const runs = new RunsService(coordinator);
  const started: string[] = [];
  const pass = (ms: number) => cluster.settle(new Promise<void>((resolve) => app.ports.timers.after(ms, resolve)));
  const planOf = ({ nodes, channels = [], sibling, nested, ...compile }: Release) => {
    const graph = new StateGraph({
      log: listChannel(),
      ...Object.fromEntries(channels.map((name) => [name, listChannel()])),
    });
    for (const [index, name] of nodes.entries()) {
      graph
        .addNode(name, async () => {
          started.push(name + (compile.version ?? ""));
          await new Promise<void>((resolve) => app.ports.timers.after(stepMs, resolve));
          return { log: [name + (compile.version ?? "")] };
        })
        .addEdge(nodes[index - 1] ?? START, name);
    }
    if (sibling) graph.addNode("sibling", () => ({ [channels.at(-1)!]: ["sibling"] })).addEdge(START, "sibling");
    if (!nested) return graph.plan({ name: "shop", ...compile });
    return new StateGraph({ log: listChannel() })
      .addNode("inner", graph.compile(compile))
      .addEdge(START, "inner")
      .plan({ name: "shop", version: compile.version });
  };
  const deploy = async (release: Release, workerOptions: Partial<WorkerOptions> = {}) => {
    const address = `w${cluster.addresses.length}`;
    const { worker, proc } = await cluster.addWorker(address, { graphs: [planOf(release)], ...workerOptions });
    coordinator.addWorker(address);
    await cluster.settle(coordinator.connect());
    await pass(100);
    return { address, kill: () => proc.kill(), drain: (ms = 25_000) => cluster.settle(worker.drain(ms)) };
  };
  return {
    cluster,
    coordinator,
    runs,
    started,
    pass,
    deploy,
    planOf,
    submit: (runId: string, fields: Partial<SubmitRequest> = {}) =>
      cluster.settle(runs.submit({ runId, threadId: "t", graph: "shop", ...fields })),
    reach: (step: string) => cluster.until(() => started.includes(step)),
    logOf: async (runId: string) => ((await cluster.settle(runs.wait(runId))).output as { log: string[] }).log.join(),
    reasonOf: async (runId: string) => (await cluster.settle(runs.get(runId))).waiting?.reason,
  };
}

/** Kills the only worker of `from` during a step of run "r", with a worker of `to` ready. */
async function replaceDuring(step: string, from: Release, to: Release, options: Partial<WorkerOptions> = {}) {
  const rollout = deployment();
  const old = await rollout.deploy(from, options);
  await rollout.deploy(to);
  await rollout.submit("r", { version: from.version });
  await rollout.reach(step);
  await rollout.pass(500);
  old.kill();
  return rollout;
}

test("the last draining worker of a version finishes its runs, and the others hand theirs off", async () => {
  const { deploy, submit, reach, logOf, cluster, started } = deployment();
  const release = { ...v2, version: "1" };
  const first = await deploy(release);
  await submit("r");
  const last = await deploy(release);
  await deploy(v2);
  await first.drain();
  await reach("b1");
  await last.drain();
  expect(await logOf("r")).toBe("a1,b1,c1");
  expect(started).toHaveLength(3);
  expect(cluster.runState().history).toMatchObject([{ reason: "drained" }]);
});

test("a run that outlasts the drain stops at a checkpoint and continues on the new version", async () => {
  const { deploy, submit, reach, logOf, started } = deployment();
  const old = await deploy({ ...v2, version: "1" });
  await submit("r");
  await reach("a1");
  await deploy(v2);
  await old.drain(2.2 * stepMs);
  expect(await logOf("r")).toBe("a1,b1,c2");
  expect(started).toHaveLength(3);
});

test("after an additive change, a run and those behind it move in order", async () => {
  const { submit, logOf, reasonOf, pass, cluster, coordinator } = await replaceDuring("b1", v1, v2);
  await submit("behind", { version: "1" });
  await pass(2_000);
  expect([await reasonOf("r"), await reasonOf("behind")]).toEqual(["moving", "thread"]);
  await cluster.until(() => cluster.runState().status === "running");
  let record = (await cluster.settle(coordinator.get("r")))!;
  for (let n = 0; n <= historyMax; n++) record = { ...record, state: handOff(record, "c", "drained", 0) };
  expect(currentGraph(record).version).toBe("2");
  expect(await logOf("behind")).toBe("a1,b2,c2,a2,b2,c2");
});

test("a coordinator that never saw the old version moves its runs", async () => {
  const { cluster, coordinator } = await replaceDuring("b1", v1, v2);
  await cluster.settle(coordinator.close());
  const runs = new RunsService(cluster.addCoordinator({ workers: ["w1"] }).coordinator);
  expect(await cluster.settle(runs.wait("r"))).toMatchObject({
    run: { graph: { version: "2" } },
    output: { log: ["a1", "b2", "c2"] },
  });
});

test("a run stays on its version if a worker of it returns within the grace period", async () => {
  const { deploy, pass, logOf } = await replaceDuring("b1", v1, v2);
  await pass(2_000);
  await deploy(v1);
  expect(await logOf("r")).toBe("a1,b1");
});

test("migrate moves a run across a renamed node", async () => {
  const renamed: Release = { ...v2, nodes: ["a", "z"], migrate: ({ values }) => ({ values, next: ["z"] }) };
  expect(await (await replaceDuring("b1", v1, renamed)).logOf("r")).toBe("a1,z2");
});

test("a run moves while it is inside a subgraph that gained a node", async () => {
  const { logOf } = await replaceDuring("b1", { ...v1, nested: true }, { ...v2, nested: true });
  expect(await logOf("r")).toBe("a1,b2,c2");
});

test("a draining worker finishes a run whose residency rule excludes the other workers", () => {
  const policy = new DrainPolicy({ monotonicMs: () => 0, wallMs: () => 0 });
  const session = {};
  policy.report(session, [{ graph: "shop", region: "us-east-1" }]);
  policy.forget(session);
  policy.start(25_000);
  expect(policy.shouldHandOff("shop", { regions: ["eu-west-1"] })).toBe(false);
  expect(policy.shouldHandOff("shop", undefined)).toBe(true);
});

test("a rollback of an additive change moves a run back", async () => {
  expect(await (await replaceDuring("b2", v2, v1)).logOf("r")).toBe("a2,b1");
});

test.each<[string, ...Parameters<typeof replaceDuring>]>([
  ["a removed channel", "b1", v1, { ...v2, channels: [] }, {}],
  ["a removed node", "a1", v1, { ...v2, nodes: ["a"] }, {}],
  ["a removed breakpoint", "a1", { ...v1, interruptBefore: ["b"] }, v2, {}],
  ["a new versionSalt", "b1", v1, { ...v2, versionSalt: "cents" }, {}],
  ["a node removed from a subgraph", "a1", { ...v1, nested: true }, { ...v2, nodes: ["a"], nested: true }, {}],
  [
    "a subgraph migrate that would repeat a task",
    "a1",
    { ...v1, sibling: true, nested: true },
    { ...v2, sibling: true, nested: true, migrate: (state) => state },
    {},
  ],
  ["pinning", "b1", v1, v2, { pinVersions: true }],
  ["a rollback across migrate", "b2", { ...v2, migrate: (state) => state }, v1, {}],
  [
    "a migrate that would repeat a task",
    "a1",
    { ...v1, sibling: true },
    { ...v2, sibling: true, migrate: (state) => state },
    {},
  ],
])("%s strands a run until any coordinator is asked to move it", async (_name, step, from, to, options) => {
  const { cluster, runs, pass, submit, reasonOf } = await replaceDuring(step, from, to, options);
  await submit("behind", { version: to.version });
  await pass(20_000);
  expect(await reasonOf("r")).toBe("version");
  const other = new RunsService(cluster.addCoordinator().coordinator);
  await cluster.settle(other.move("r"));
  await cluster.settle(other.move("r"));
  for (const runId of ["r", "behind"]) {
    expect((await cluster.settle(runs.wait(runId))).run).toMatchObject({
      status: "succeeded",
      graph: { version: to.version },
    });
  }
  expect(cluster.runState().history.filter(({ reason }) => reason === "moved")).toHaveLength(1);
});

test("a run cannot be moved to a version that lacks its next node, or that no worker serves", async () => {
  const { cluster, runs, pass, reasonOf } = await replaceDuring("c2", v2, v1);
  await pass(20_000);
  for (const options of [{}, { version: "3" }]) {
    await expect(cluster.settle(runs.move("r", options))).rejects.toMatchObject({ code: "FailedPrecondition" });
  }
  expect(await reasonOf("r")).toBe("version");
});

test("a rollback keeps a pending write to a channel that the old version lacks", async () => {
  const { cluster, runs, deploy, submit, logOf } = await replaceDuring(
    "a2",
    { ...v2, sibling: true },
    { ...v1, sibling: true },
  );
  expect(await logOf("r")).toBe("a1,b1");
  await deploy({ ...v2, sibling: true });
  await submit("forward", { version: "2" });
  expect((await cluster.settle(runs.wait("forward"))).output).toMatchObject({ receipts: ["sibling", "sibling"] });
});

test("an old application's runs are accepted, and a version that was never deployed does not run on old code", async () => {
  const { cluster, coordinator, deploy, submit, logOf, pass, reasonOf } = deployment();
  await cluster.settle(coordinator.removeWorker((await deploy(v1)).address));
  await deploy(v2);
  await submit("old", { version: "1" });
  expect(await logOf("old")).toBe("a2,b2,c2");
  await expect(submit("new", { version: "3" })).rejects.toMatchObject({ code: "FailedPrecondition" });
  coordinator.addWorker("starting");
  await submit("new", { version: "3" });
  await pass(20_000);
  expect(await reasonOf("new")).toBe("version");
});

test("a submit without a version does not send a thread back to an older one", async () => {
  const { deploy, submit, logOf } = deployment();
  for (const release of [v1, v1, v2]) await deploy(release);
  await submit("first", { version: "2" });
  expect((await submit("behind")).graph.version).toBe("2");
  await logOf("behind");
  expect((await submit("later")).graph.version).toBe("2");
  expect((await submit("other", { threadId: "other" })).graph.version).toBe("1");
});

test.each(["listed", "removed"])("runs and schedules wait for a drained pool whose address is %s", async (address) => {
  const { cluster, coordinator, runs, deploy, submit, pass, logOf, reasonOf } = deployment();
  const pool = await deploy(v1);
  await deploy({ ...v1, name: "other" });
  await pool.drain();
  pool.kill();
  if (address === "removed") await cluster.settle(coordinator.removeWorker(pool.address));
  await cluster.settle(runs.putSchedule({ scheduleId: "once", atMs: 0, run: { graph: "shop" } }));
  await pass(5_000);
  await submit("r");
  expect(await reasonOf("r")).toBe("no-worker");
  await expect(submit("typo", { graph: "shp" })).rejects.toMatchObject({ code: "FailedPrecondition" });
  await deploy(v1);
  expect([await logOf("r"), await logOf("once@1970-01-01T00:00:00.000Z")]).toEqual(["a1,b1", "a1,b1"]);
});

test("every queued run reports why it waits", async () => {
  const { cluster, runs, deploy, submit, reach } = deployment({ queue: { perKey: { concurrency: 1 } } });
  await deploy(v1, { slots: 1 });
  await submit("1", { key: "k" });
  await reach("a1");
  await submit("2");
  await submit("3", { threadId: "u", key: "k" });
  await submit("4", { threadId: "v" });
  const page = await cluster.settle(runs.list());
  expect(page.runs.map(({ waiting }) => waiting?.reason)).toEqual([undefined, "thread", "limit", "capacity"]);
});

describe('pinned workers that differ only in replay: "named"', () => {
  const plain = { ...v1, version: undefined as never };
  const named = { ...plain, replay: "named" } as const;

  test("continue each other's runs", async () => {
    const { deploy, submit, reach, logOf } = deployment();
    const old = await deploy(named, { pinVersions: true });
    await submit("r");
    await reach("b");
    await deploy(plain, { pinVersions: true });
    old.kill();
    expect(await logOf("r")).toBe("a,b");
  });

  test("take the runs of a backend that has deleted the option first", async () => {
    const { deploy, submit, logOf, planOf } = deployment();
    await deploy(named, { pinVersions: true });
    await submit("r", { version: planOf(plain).version });
    expect(await logOf("r")).toBe("a,b");
  });
});
