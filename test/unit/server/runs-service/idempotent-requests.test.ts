/** Tests retries, resumes and state updates: their idempotency, and what they inherit from earlier runs. */
import { expect, test } from "vitest";
import { MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { listChannel, stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

test("a repeated retry returns the same run, even after it has finished", async () => {
  let broken = true;
  const cluster = new TestCluster(
    stepsGraph((name) => {
      if (name === "two" && broken) throw new Error("not today");
    }),
  );
  await cluster.addWorker("w");
  const runs = new RunsService(cluster.addCoordinator({ region: "eu" }).coordinator);
  await cluster.settle(runs.submit({ graph: "steps", runId: "r", threadId: "t" }));
  expect((await cluster.settle(runs.wait("r"))).run.status).toBe("failed");
  broken = false;
  const again = await cluster.settle(runs.retry("r"));
  expect((await cluster.settle(runs.wait(again.runId))).output).toEqual({ log: ["one", "two", "three"] });
  expect(await cluster.settle(runs.retry("r"))).toMatchObject({ runId: again.runId, status: "succeeded" });
});

test("on a busy thread, rejects the retry of a started run but queues the retry of one that never started", async () => {
  let broken = true;
  const gates: (() => void)[] = [];
  const cluster = new TestCluster(
    stepsGraph((name, { runId }) => {
      if (name === "two" && broken) throw new Error("not today");
      return runId === "other" && new Promise<void>((resolve) => gates.push(resolve));
    }),
  );
  await cluster.addWorker("w", { slots: 1 });
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  await cluster.settle(runs.submit({ graph: "steps", runId: "a", threadId: "t" }));
  expect((await cluster.settle(runs.wait("a"))).run.status).toBe("failed");
  broken = false;
  // This run occupies the only slot, so the next run on thread "t" cannot commit anything yet.
  await cluster.settle(runs.submit({ graph: "steps", runId: "other", threadId: "u" }));
  await cluster.settle(runs.submit({ graph: "steps", runId: "b", threadId: "t" }));
  await cluster.settle(runs.submit({ graph: "steps", runId: "c", threadId: "t" }));
  await cluster.settle(runs.cancel("c"));
  await expect(cluster.settle(runs.retry("a"))).rejects.toMatchObject({ code: "ThreadBusy" });
  expect(await cluster.settle(runs.retry("c"))).toMatchObject({ runId: "c", status: "queued" });
  const list = async (status: "queued" | "interrupted", threadId?: string) =>
    (await cluster.settle(runs.list({ statuses: [status], ...(threadId && { threadId }) }))).runs.map(
      ({ runId }) => runId,
    );
  expect([await list("queued", "t"), await list("interrupted")]).toEqual([["b", "c"], []]);
  expect(cluster.runState("a").status).toBe("failed");
  await cluster.until(() => {
    for (const open of gates.splice(0)) open();
    return cluster.runState("c").status === "succeeded";
  });
  expect(cluster.runState("c").status).toBe("succeeded");
});

test("a resume and a state update inherit the thread's residency rule", async () => {
  const asks = new StateGraph({ log: listChannel() })
    .addNode("ask", (_state, ctx) => ({ log: [ctx.interrupt<string>("well?")] }))
    .addEdge(START, "ask")
    .plan({ name: "asks" });
  const cluster = new TestCluster(asks);
  cluster.world.open = () => new MemorySaver({ store: cluster.world.store, region: "eu" });
  const { worker } = await cluster.addWorker("eu", { region: "eu" });
  await cluster.addWorker("us", { region: "us", slots: 100 });
  const runs = new RunsService(cluster.addCoordinator({ region: "eu" }).coordinator);
  const residency = { regions: ["eu"] };
  await cluster.settle(runs.submit({ graph: "asks", runId: "r", threadId: "t", context: { residency } }));
  expect((await cluster.settle(runs.wait("r"))).run.status).toBe("interrupted");
  await cluster.settle(runs.resume({ threadId: "t", runId: "answer", answer: "yes" }));
  expect((await cluster.settle(runs.wait("answer"))).run).toMatchObject({
    status: "succeeded",
    workerId: worker.id,
  });
  await cluster.settle(runs.updateState({ threadId: "t", runId: "edit", values: { log: ["so"] } }));
  expect((await cluster.settle(runs.get("edit"))).workerId).toBe(worker.id);
  expect(cluster.world.store.runs.get("edit")?.spec.residency?.regions).toContain("eu");
});
