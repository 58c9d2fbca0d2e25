/** Tests retries, resumes and state updates: their idempotency, and what they inherit from earlier runs. */
import { expect, test } from "vitest";
import { MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { RunsService } from "../../../src/service/runs-service.ts";
import { listChannel, stepsGraph, TestCluster } from "../cluster/test-cluster.ts";

test("a repeated retry returns the same run, even after it has finished", async () => {
  let broken = true;
  const stage = new TestCluster(
    stepsGraph((name) => {
      if (name === "two" && broken) throw new Error("not today");
    }),
  );
  await stage.worker("w");
  const runs = new RunsService(stage.lead({ region: "eu" }).coordinator);
  await stage.do(runs.submit({ graph: "steps", runId: "r", threadId: "t" }));
  expect((await stage.do(runs.wait("r"))).run.status).toBe("failed");
  broken = false;
  const again = await stage.do(runs.retry("r"));
  expect((await stage.do(runs.wait(again.runId))).output).toEqual({ log: ["one", "two", "three"] });
  expect(await stage.do(runs.retry("r"))).toMatchObject({ runId: again.runId, status: "succeeded" });
});

test("on a busy thread, rejects the retry of a started run but queues the retry of one that never started", async () => {
  let broken = true;
  const gates: (() => void)[] = [];
  const stage = new TestCluster(
    stepsGraph((name, { runId }) => {
      if (name === "two" && broken) throw new Error("not today");
      return runId === "other" && new Promise<void>((resolve) => gates.push(resolve));
    }),
  );
  await stage.worker("w", { slots: 1 });
  const runs = new RunsService(stage.lead().coordinator);
  await stage.do(runs.submit({ graph: "steps", runId: "a", threadId: "t" }));
  expect((await stage.do(runs.wait("a"))).run.status).toBe("failed");
  broken = false;
  // This run occupies the only slot, so the next run on thread "t" cannot commit anything yet.
  await stage.do(runs.submit({ graph: "steps", runId: "other", threadId: "u" }));
  await stage.do(runs.submit({ graph: "steps", runId: "b", threadId: "t" }));
  await stage.do(runs.submit({ graph: "steps", runId: "c", threadId: "t" }));
  await stage.do(runs.cancel("c"));
  await expect(stage.do(runs.retry("a"))).rejects.toMatchObject({ code: "ThreadBusy" });
  expect(await stage.do(runs.retry("c"))).toMatchObject({ runId: "c~retry", status: "queued" });
  await expect(stage.do(runs.get("a~retry"))).rejects.toMatchObject({ code: "NotFound" });
  await stage.until(() => {
    for (const open of gates.splice(0)) open();
    return stage.record("c~retry").status === "succeeded";
  });
  expect(stage.record("c~retry").status).toBe("succeeded");
});

test("a resume and a state update inherit the thread's residency rule", async () => {
  const asks = new StateGraph({ log: listChannel() })
    .addNode("ask", (_state, ctx) => ({ log: [ctx.interrupt<string>("well?")] }))
    .addEdge(START, "ask")
    .plan({ name: "asks" });
  const stage = new TestCluster(asks);
  stage.world.open = () => new MemorySaver({ store: stage.world.store, region: "eu" });
  const { worker } = await stage.worker("eu", { region: "eu" });
  await stage.worker("us", { region: "us", slots: 100 });
  const runs = new RunsService(stage.lead({ region: "eu" }).coordinator);
  const residency = { regions: ["eu"] };
  await stage.do(runs.submit({ graph: "asks", runId: "r", threadId: "t", context: { residency } }));
  expect((await stage.do(runs.wait("r"))).run.status).toBe("interrupted");
  await stage.do(runs.resume({ threadId: "t", runId: "answer", answer: "yes" }));
  expect((await stage.do(runs.wait("answer"))).run).toMatchObject({ status: "succeeded", workerId: worker.id });
  await stage.do(runs.updateState({ threadId: "t", runId: "edit", values: { log: ["so"] } }));
  expect((await stage.do(runs.get("edit"))).workerId).toBe(worker.id);
  expect(stage.world.store.runs.get("edit")?.spec.residency?.regions).toContain("eu");
});
