/** Tests coordinators that live for one request and leave their runs to the next one, in virtual time. */
import { expect, test } from "vitest";
import { collectEvents, logs, stepsGraph, TestCluster } from "./test-cluster.ts";

function stageOf(stepMs: number): { stage: TestCluster; ran: string[] } {
  const ran: string[] = [];
  const stage: TestCluster = new TestCluster(
    stepsGraph((name) => {
      ran.push(name);
      return stage.sim.sleep(stepMs);
    }),
  );
  return { stage, ran };
}

test("an accepted run stays queued until it is joined, then starts immediately", async () => {
  const { stage, ran } = stageOf(10);
  await stage.worker("a");
  const first = stage.lead({ requestScoped: true }).coordinator;
  expect((await stage.do(first.accept(stage.request()))).state).toMatchObject({ status: "queued", attempt: 1 });
  await stage.do(first.close());
  expect(ran).toEqual([]);
  const fromMs = stage.sim.nowMs;
  const run = await stage.do(stage.lead({ requestScoped: true }).coordinator.join("r", ["values"]));
  const events = collectEvents(run);
  expect(await stage.do(run.end)).toMatchObject({ status: "succeeded", attempt: 1 });
  expect(stage.sim.nowMs - fromMs).toBeLessThan(500);
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
});

test("when two coordinators join concurrently, one dispatches the run and both receive live events", async () => {
  const { stage, ran } = stageOf(2_000);
  const one = await stage.worker("a");
  const two = await stage.worker("b");
  const leads = ["a", "b"].map((address) => stage.lead({ requestScoped: true, workers: [address] }).coordinator);
  await stage.do(leads[0]!.accept(stage.request()));
  const runs = await stage.do(Promise.all(leads.map((each) => each.join("r", ["values"]))));
  const heard = runs.map(collectEvents);
  await stage.until(() => ran.length === 3);
  await stage.until(() => heard.every((events) => logs(events).at(-1) === "one,two"), 1_500);
  expect(heard.map(logs)).toEqual(Array(2).fill(["", "one", "one,two"]));
  expect(one.worker.active + two.worker.active).toBe(1);
  for (const { end } of runs) expect(await stage.do(end)).toMatchObject({ status: "succeeded", attempt: 1 });
  expect(ran).toEqual(["one", "two", "three"]);
});

test("the next request immediately continues a run that the previous one left unfinished", async () => {
  const { stage, ran } = stageOf(300);
  const { worker } = await stage.worker("a");
  const first = stage.lead({ requestScoped: true }).coordinator;
  await stage.do(first.start(stage.request()));
  await stage.until(() => ran.length === 2);
  await stage.do(worker.drain(1_000));
  await stage.do(first.close());
  await stage.worker("a");
  const fromMs = stage.sim.nowMs;
  const run = await stage.do(stage.lead({ requestScoped: true }).coordinator.join("r"));
  expect(await stage.do(run.end)).toMatchObject({ status: "succeeded" });
  expect(stage.sim.nowMs - fromMs).toBeLessThan(500);
  expect(ran).toEqual(["one", "two", "three"]);
});

test("a long-lived coordinator adopts an unassigned run only if its workers serve the graph", async () => {
  const { stage, ran } = stageOf(10);
  await stage.worker("a");
  await stage.do(stage.lead({ requestScoped: true }).coordinator.accept(stage.request()));
  const other = stepsGraph(() => {});
  await stage.worker("b", { graphs: [{ ...other, name: "another" }] });
  const strange = stage.lead({ workers: ["b"] }).coordinator;
  await stage.do(strange.connect());
  expect(await stage.until(() => ran.length > 0, 10_000)).toBe(false);
  expect(stage.record()).toMatchObject({ status: "queued", attempt: 1, coordinator: "anyone" });
  await stage.do(stage.lead().coordinator.connect());
  expect(await stage.until(() => ran.length > 0, 2_000)).toBe(false);
  expect(await stage.until(() => ran.length === 3, 3_000)).toBe(true);
});
