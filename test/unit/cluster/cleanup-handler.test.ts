/** Cleanup handlers of runs that end while no worker is executing them, in virtual time. */
import { expect, test } from "vitest";
import { type CleanupHandler, type NodeContext, START, StateGraph } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { listChannel, TestCluster } from "./test-cluster.ts";

async function setup(work: (ctx: NodeContext) => unknown, options = {}) {
  const log: string[] = [];
  const cleanup: CleanupHandler = async (_, { reason }, ctx) => {
    await ctx.task("first", () => log.push(reason));
    await sleep(ctx.ports.timers, 5_000);
    await ctx.task("second", () => log.push("cleaned"));
  };
  const plan = new StateGraph({ log: listChannel() })
    .addNode("work", async (_, ctx) => void [log.push("work"), await work(ctx)])
    .addEdge(START, "work")
    .plan({ name: "shop", cleanup });
  const cluster = new TestCluster(plan);
  const { proc } = await cluster.addWorker("w0");
  const { coordinator, proc: coordinatorProcess } = cluster.addCoordinator();
  const runs = new RunsService(coordinator);
  runs.startTimers();
  await cluster.settle(runs.submit({ graph: "shop", runId: "r", ...options }));
  await cluster.advance(2_000);
  proc.kill();
  await cluster.advance(10_000);
  const finish = async () => {
    await cluster.addWorker("w0");
    await cluster.advance(30_000);
    runs.close();
    return { log, status: [...cluster.world.store.runs.values()].at(-1)!.state.status };
  };
  return {
    cluster,
    coordinatorProcess,
    follow: () => cluster.settle(runs.get("r")),
    cancel: () => cluster.settle(runs.cancel("r")),
    finish,
  };
}

const hang = () => new Promise(() => {});

test("another worker completes a cleanup without running the node again", async () => {
  const { finish } = await setup(() => Promise.reject(new Error("declined")));
  expect(await finish()).toEqual({ log: ["work", "failed", "cleaned"], status: "failed" });
});

test("a run that times out in the queue is cleaned up", async () => {
  const { finish } = await setup(hang, { deadlineMs: 9_000 });
  expect(await finish()).toEqual({ log: ["work", "timeout", "cleaned"], status: "failed" });
});

test("a dead letter is cleaned up before it ends", async () => {
  const { cluster, finish, follow } = await setup(hang, { maxAttempts: 1 });
  // The first attempt committed the input, so only this one counts.
  const { proc } = await cluster.addWorker("w0");
  await cluster.advance(30_000);
  proc.kill();
  await cluster.advance(10_000);
  expect(await finish()).toEqual({ log: ["work", "work", "failed", "cleaned"], status: "dead" });
  expect(await follow()).toMatchObject({ runId: "r", status: "dead" });
});

test("a dead letter is cleaned up if its coordinator dies first", async () => {
  const { cluster, finish, coordinatorProcess } = await setup(hang, { maxAttempts: 1 });
  const { proc } = await cluster.addWorker("w0");
  await cluster.advance(30_000);
  proc.kill();
  await cluster.until(() => cluster.runState().poison === 1);
  coordinatorProcess.kill();
  await cluster.advance(40_000);
  expect(cluster.runState()).toMatchObject({ status: "queued", poison: 1 });
  await cluster.settle(cluster.addCoordinator().coordinator.connect());
  expect(await finish()).toEqual({ log: ["work", "work", "failed", "cleaned"], status: "dead" });
});

test("a dead letter whose cleanup keeps losing its worker still ends", async () => {
  const { cluster } = await setup(hang, { maxAttempts: 1 });
  for (let losses = 0; losses < 4 && cluster.runState().status !== "dead"; losses++) {
    const { proc } = await cluster.addWorker("w0");
    await cluster.until(() => cluster.runState().status === "running");
    await cluster.advance(1_000);
    proc.kill();
    await cluster.advance(10_000);
  }
  expect(cluster.runState()).toMatchObject({ status: "dead", poison: 2, outcome: { error: { code: "DeadLettered" } } });
});

test.each([
  ["queued again", hang],
  ["waiting for an answer", (ctx: NodeContext) => ctx.interrupt("ok?")],
  ["sleeping", (ctx: NodeContext) => ctx.sleep(3_600_000)],
])("a run that is cancelled while %s is cleaned up", async (_, work) => {
  const { cancel, finish } = await setup(work);
  await cancel();
  expect(await finish()).toEqual({ log: ["work", "cancelled", "cleaned"], status: "cancelled" });
});
