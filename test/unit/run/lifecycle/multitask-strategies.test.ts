/** P15: tests runs that interrupt or roll back earlier runs, including under crashes, in virtual time. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, describe, expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import type { NodeContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import { START, StateGraph } from "../../../../src/mod.ts";
import type { SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import type { WhenBusy } from "../../../../src/run/runner-interface.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { generator, isLong } from "../../../support/seed.ts";
import { listChannel, stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

const outcomeOf = async (cluster: TestCluster, runId: string) => {
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  const { run, output } = await cluster.settle(runs.wait(runId));
  return { status: run.status, log: (output as { log?: string[] } | null)?.log ?? [] };
};

/** Creates a cluster whose steps take 100 ms each. */
const slowCluster = () => {
  const cluster: TestCluster = new TestCluster(
    stepsGraph((_name: string, _ctx: NodeContext) => cluster.sim.sleep(100)),
  );
  return cluster;
};

const requestFor = (runId: string, whenBusy?: WhenBusy) => ({
  graph: "steps",
  threadId: "t",
  runId,
  input: { log: [runId] },
  ...(whenBusy ? { whenBusy } : {}),
});

describe("submitting a run while its thread's active run is in step two", () => {
  const all = ["one", "two", "three"];
  test.each([
    ["enqueue", "succeeded", ["a", ...all, "b", ...all]],
    ["interrupt", "cancelled", ["a", "one", "b", ...all]],
    ["rollback", "cancelled", ["before", "b", ...all]],
  ] as const)("applies whenBusy: %s", async (whenBusy, first, expected) => {
    const cluster = slowCluster();
    await cluster.addWorker("w0");
    const runs = new RunsService(cluster.addCoordinator().coordinator);
    const before = whenBusy === "rollback" ? ["before"] : [];
    if (before.length > 0) {
      await cluster.settle(runs.submit({ graph: "steps", threadId: "t", runId: "0" }));
      await cluster.settle(runs.wait("0"));
      await cluster.settle(
        runs.updateState({ threadId: "t", values: { log: { __overwrite__: before } }, asNode: "three" }),
      );
    }
    await cluster.settle(runs.submit(requestFor("a")));
    await cluster.settle(cluster.sim.sleep(140));
    await cluster.settle(runs.submit(requestFor("b", whenBusy)));
    expect(await outcomeOf(cluster, "b")).toEqual({ status: "succeeded", log: expected });
    expect(cluster.runState("a").status).toBe(first);
  });
});

test("keeps the writes of an interrupted superstep's finished tasks", async () => {
  const ran: string[] = [];
  const cluster: TestCluster = new TestCluster(
    new StateGraph({ log: listChannel() })
      .addNode("quick", () => {
        ran.push("quick");
        return { log: ["quick"] };
      })
      .addNode("slow", async () => {
        ran.push("slow");
        await cluster.sim.sleep(ran.length < 3 ? 60_000 : 1);
        return { log: ["slow"] };
      })
      .addEdge(START, "quick")
      .addEdge(START, "slow")
      .plan({ name: "steps" }),
  );
  await cluster.addWorker("w0");
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  await cluster.settle(runs.submit(requestFor("a")));
  await cluster.settle(cluster.sim.sleep(100));
  await cluster.settle(runs.submit(requestFor("b", "interrupt")));
  expect(await outcomeOf(cluster, "b")).toEqual({ status: "succeeded", log: ["a", "quick", "b", "quick", "slow"] });
  expect(ran).toEqual(["quick", "slow", "quick", "slow"]);
});

test("a resume with rollback replaces the previous resume value and undoes its effects", async () => {
  const cluster: TestCluster = new TestCluster(
    new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => ({ log: [`ask ${ctx.interrupt("first?")} ${ctx.interrupt("second?")}`] }))
      .addNode("work", async () => {
        await cluster.sim.sleep(500);
        return { log: ["work"] };
      })
      .addEdge(START, "ask")
      .addEdge("ask", "work")
      .plan({ name: "steps" }),
  );
  await cluster.addWorker("w0");
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  const answer = async (runId: string, text: string, whenBusy?: WhenBusy) =>
    await cluster.settle(runs.resume({ threadId: "t", runId, answer: text, ...(whenBusy ? { whenBusy } : {}) }));
  await cluster.settle(runs.submit(requestFor("a")));
  await cluster.settle(runs.wait("a"));
  await answer("b", "1");
  await cluster.settle(runs.wait("b"));
  await answer("c", "2");
  await cluster.settle(cluster.sim.sleep(60));
  await answer("d", "zwei", "rollback");
  expect(await outcomeOf(cluster, "d")).toEqual({ status: "succeeded", log: ["a", "ask 1 zwei", "work"] });
});

/** Submits to each coordinator in turn until one responds, like a client with failover. */
async function submit(cluster: TestCluster, services: readonly RunsService[], request: SubmitRequest): Promise<void> {
  for (let turn = 0; ; turn++) {
    const timeout = cluster.sim.sleep(5_000).then(() => undefined);
    const answer = services[turn % services.length]!.submit(request).catch(() => undefined);
    if (await Promise.race([answer, timeout])) return;
    await cluster.sim.sleep(10);
  }
}

test("a coordinator that adopts a rollback run cancels the run ahead of it", async () => {
  const cluster: TestCluster = new TestCluster(
    stepsGraph((_name, ctx) => cluster.sim.sleep(ctx.runId === "a" ? 1_000_000 : 10)),
  );
  await cluster.addWorker("w0");
  const [first, second] = [cluster.addCoordinator(), cluster.addCoordinator()];
  await cluster.settle(new RunsService(second.coordinator).submit(requestFor("a")));
  await cluster.settle(cluster.sim.sleep(100));
  let admitted = false;
  cluster.world.onCall = (proc, key) => {
    if (proc !== first.proc) return;
    // The coordinator dies at its first store call after the admission.
    if (admitted) proc.kill();
    admitted ||= key === "admit";
  };
  void new RunsService(first.coordinator).submit(requestFor("b", "rollback"));
  await cluster.until(() => cluster.world.store.runs.has("b"));
  expect(await outcomeOf(cluster, "b")).toEqual({ status: "succeeded", log: ["b", "one", "two", "three"] });
  expect(first.proc.alive).toBe(false);
});

const folder = mkdtempSync(join(tmpdir(), "multitask-"));
const openSavers: Saver[] = [];
afterEach(async () => {
  for (const saver of openSavers.splice(0)) await saver.close();
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** Switches the cluster's store to a SQLite file. */
function useSqlite(cluster: TestCluster, name: string): void {
  cluster.world.open = () => {
    const saver = new SqliteSaver({ path: join(folder, `${name}.db`), synchronous: "normal" });
    openSavers.push(saver);
    return saver;
  };
}

test.each([
  ["memory", "interrupt", isLong ? 60 : 20],
  ["memory", "rollback", isLong ? 60 : 20],
  ["sqlite", "interrupt", isLong ? 12 : 6],
  ["sqlite", "rollback", isLong ? 12 : 6],
] as const)("%s: %s stays correct when the coordinator and a worker crash", async (store, whenBusy, seeds) => {
  const seen = { cancelled: 0, succeeded: 0 };
  for (let seed = 1; seed <= seeds; seed++) {
    const random = generator(seed);
    const cluster = slowCluster();
    if (store === "sqlite") useSqlite(cluster, `${whenBusy}-${seed}`);
    const workers = [await cluster.addWorker("w0"), await cluster.addWorker("w1"), await cluster.addWorker("w2")];
    const coordinators = [cluster.addCoordinator(), cluster.addCoordinator()];
    const services = coordinators.map(({ coordinator }) => new RunsService(coordinator));
    await cluster.settle(submit(cluster, services, requestFor("a")));
    // The coordinator and a worker die at random times shortly after the second submit.
    const atMs = random() * 300;
    cluster.sim.after(atMs + random() * 40, () => coordinators[0]!.proc.kill());
    cluster.sim.after(atMs + random() * 60, () => {
      workers.find(({ worker }) => worker.active > 0)?.proc.kill();
      cluster.cutLinks();
    });
    await cluster.settle(cluster.sim.sleep(atMs));
    await cluster.settle(submit(cluster, services, requestFor("b", whenBusy)));
    const end = await outcomeOf(cluster, "b");
    const { status: first } = await cluster.settle(services[1]!.get("a"));
    expect(end.status, `seed ${seed}`).toBe("succeeded");
    const secondLog = ["b", "one", "two", "three"];
    const before = end.log.slice(0, -secondLog.length);
    expect(end.log.slice(-secondLog.length), `seed ${seed}`).toEqual(secondLog);
    const firstLog = ["a", "one", "two", "three"];
    if (first === "succeeded") expect(before, `seed ${seed}`).toEqual(firstLog);
    else if (whenBusy === "rollback") expect(before, `seed ${seed}`).toEqual([]);
    else expect(before, `seed ${seed}`).toEqual(firstLog.slice(0, before.length));
    expect(cluster.sim.problems, `seed ${seed}`).toEqual([]);
    seen[first as keyof typeof seen]++;
  }
  expect(seen.cancelled).toBeGreaterThan(seeds / 3);
});
