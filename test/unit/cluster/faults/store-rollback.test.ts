/** Failovers at chosen moments, in virtual time. `test/simulation/cluster` places them at random. */

import { expect, test } from "vitest";
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { entrypoint, MemorySaver, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { ThreadRuleStore } from "../../../../src/run/residency/thread-rule-store.ts";
import { anyone } from "../../../../src/run/run-record.ts";
import { readCatalog } from "../../../../src/run/versions/graph-version-catalog.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { wakeRun } from "../../../../src/storage/waits/wake-run.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { documentsTag, snapshotShard, snapshotStore } from "../../../simulation/cluster/store-failovers.ts";
import { collect } from "../../../support/collect.ts";
import { stepsGraph, TestCluster } from "../test-cluster.ts";

/** A slow child outlasts the time for which its parent waits without pausing. */
const echo = entrypoint("echo", (text: string, ctx) => ctx.sleep(text === "slow" ? 20_000 : 5_000).then(() => text));
const delayed = workflow({ name: "delayed", key: () => "k" }, () => 0);
const caller = workflow("caller", (_: 0, ctx) => ctx.submit(delayed, 0, { delayMs: 5_000 }));
const job = entrypoint("job", async (kind: string, ctx) => {
  if (kind === "sleep") await ctx.sleep(5_000);
  if (kind === "signal") await ctx.waitForSignal("go");
  if (kind === "question") ctx.interrupt("ok?");
  if (kind === "child" || kind === "slow") await ctx.runChild(echo, kind);
  if (kind === "detached") await ctx.startChild(echo, kind, { detached: true });
  return kind;
});
const steps = stepsGraph((_name, ctx) => sleep(ctx.ports.timers, 1_000));

async function setup() {
  const cluster = new TestCluster(steps);
  const { world } = cluster;
  world.checker.onStoreCall = () => {};
  await cluster.addWorker("w0", { graphs: [steps, job.plan, echo.plan, caller.plan, delayed.plan] });
  const webhooks = { secret: `whsec_${btoa("s".repeat(32))}`, hosts: ["127.0.0.1"], fetch: async () => new Response() };
  const serve = (change: (saver: Saver) => Partial<Saver> = () => ({})) => {
    const { open } = world;
    world.open = () => overrideMethods<Saver>(open(), change(open()));
    const { coordinator, proc } = cluster.addCoordinator();
    world.open = open;
    const runs = new RunsService(coordinator, { webhooks });
    runs.startBackgroundJobs();
    return { runs, proc };
  };
  const loseDocuments = (prefix: string) => {
    for (const key of world.store.documents.keys()) if (key.startsWith(prefix)) world.store.documents.delete(key);
  };
  const succeeded = () =>
    [...world.store.runs.values()].filter(({ state }) => state.status === "succeeded").map(({ spec }) => spec.runId);
  return { cluster, store: world.store, serve, loseDocuments, succeeded };
}

test("P33: after a restart, every kind of paused work continues, even without its timers", async () => {
  const { cluster, serve, loseDocuments, succeeded } = await setup();
  const { runs, proc } = serve();
  for (const kind of ["sleep", "signal", "child", "detached"])
    await cluster.settle(runs.submit({ graph: "job", runId: kind, input: kind as never }));
  const held = { graph: "job", runId: "held", threadId: "sleep", input: "held" as never, whenBusy: "hold" } as const;
  await cluster.settle(runs.submit(held));
  await cluster.advance(500);
  await cluster.settle(runs.api.signal({ threadId: "signal", name: "go" }));
  proc.kill();
  loseDocuments("timer/");
  expect(succeeded()).toEqual(["detached"]);

  serve();
  await cluster.advance(60_000);

  const threads = succeeded().map((runId) => runId.replace(/~c\w+-0/, "'s child"));
  expect(threads.sort()).toEqual(["child", "child's child", "detached", "detached's child", "held", "signal", "sleep"]);
});

test("P33: a parent wakes although its child log's timer is lost, and the process that saw its child end has died", async () => {
  const { cluster, store, serve, loseDocuments, succeeded } = await setup();
  const { runs, proc } = serve();
  // These fill the scan's first pages.
  const parents = Array.from({ length: 25 }, (_, index) => `r${index}`);
  await cluster.settle(
    Promise.all(parents.map((runId) => runs.submit({ graph: "job", runId, input: "slow" as never }))),
  );
  await cluster.advance(10_000);
  const rollBack = snapshotShard(store, (threadId) => threadId === documentsTag || parents.includes(threadId));
  await cluster.until(() => succeeded().length === 50);
  proc.kill();
  rollBack();
  loseDocuments("timer/");
  expect(cluster.runState("r0").status).toBe("interrupted");

  serve();

  expect(await cluster.until(() => succeeded().length === 50, 120_000)).toBe(true);
});

test.each([
  ["is settled", []],
  ["is lost too", ["child/"]],
])("P33: a parent whose thread alone goes back wakes if its child log %s", async (_, lost) => {
  const { cluster, store, serve, loseDocuments, succeeded } = await setup();
  await cluster.settle(serve().runs.submit({ graph: "job", runId: "r", input: "slow" as never }));
  await cluster.advance(10_000);
  const rollBack = snapshotShard(store, (threadId) => threadId === "r");
  await cluster.until(() => succeeded().length === 2);
  await cluster.advance(120_000);
  rollBack();
  for (const prefix of lost) loseDocuments(prefix);
  expect(cluster.runState().status).toBe("interrupted");

  await cluster.advance(120_000);

  expect(cluster.runState().status).toBe("succeeded");
  expect(store.runs.size).toBe(2);
});

test.each(["interrupted", "running"])("P33: a run wakes although a failover takes it back to %s", async (status) => {
  const { cluster, store, serve, succeeded } = await setup();
  await cluster.settle(serve().runs.submit({ graph: "job", runId: "r", input: "sleep" as never }));
  await cluster.until(() => cluster.runState().status === status);
  const rollBack = snapshotStore(store);
  await cluster.until(() => cluster.runState().woken !== undefined);
  rollBack();

  expect(await cluster.until(() => succeeded().length === 1)).toBe(true);
});

test("a restarted coordinator wakes more runs than one page holds", async () => {
  const { cluster, serve, succeeded } = await setup();
  const { runs, proc } = serve();
  const submit = (_: unknown, index: number) =>
    runs.submit({ graph: "job", runId: `r${index}`, input: "sleep" as never });
  await cluster.settle(Promise.all(Array.from({ length: 150 }, submit)));
  await cluster.advance(2_000);
  proc.kill();
  await cluster.advance(10_000);

  serve();

  expect(await cluster.until(() => succeeded().length === 150, 5_000)).toBe(true);
});

test("a stream whose steps were lost ends with an error, and a new one gets the repeated steps", async () => {
  const { cluster, store, serve } = await setup();
  const { runs } = serve();
  await cluster.settle(runs.submit({ graph: "steps", runId: "r", events: ["updates"] }));
  const join = () => collect(runs.join("r", { events: ["updates"] }));
  const first = join().catch((thrown: unknown) => thrown);
  await cluster.advance(500);
  const rollBack = snapshotStore(store);
  await cluster.advance(1_000);
  rollBack();

  expect(await cluster.settle(first)).toMatchObject({ code: "DataLoss", details: { reason: "store-rolled-back" } });
  const frames = await cluster.settle(join());
  expect(frames.map((frame) => (frame.type === "end" ? frame.run.status : frame.node || frame.kind))).toEqual([
    "one",
    "two",
    "three",
    "succeeded",
  ]);
});

test("a finished feed is not served for a run whose final commit was lost", async () => {
  const { cluster, store, serve } = await setup();
  const { runs } = serve();
  await cluster.settle(runs.submit({ graph: "steps", runId: "r", events: ["updates"] }));
  const join = () => cluster.settle(collect(runs.join("r", { events: ["updates"] })));
  await cluster.advance(2_500);
  const rollBack = snapshotStore(store);
  await join();
  rollBack();

  expect((await join()).at(-1)).toMatchObject({ type: "end", run: { status: "succeeded", attempt: 2 } });
});

test("a scheduled run is submitted again if it is lost just before its schedule is removed", async () => {
  const { cluster, store, serve, succeeded } = await setup();
  let rollBack: (() => void) | undefined;
  const { runs } = serve((saver) => ({
    admit(admission) {
      rollBack ??= snapshotStore(store);
      return saver.admit(admission);
    },
    deleteDocument(key, version) {
      if (key === "schedule/once") rollBack?.();
      return saver.deleteDocument(key, version);
    },
  }));
  await cluster.settle(runs.putSchedule({ scheduleId: "once", atMs: 1_000, run: { graph: "steps" } }));

  await cluster.advance(20_000);

  expect([succeeded().length, store.documents.has("schedule/once")]).toEqual([1, false]);
});

test("a workflow that is lost just before its submission is admitted takes that run when it is submitted again", async () => {
  const { cluster, store, serve, succeeded } = await setup();
  let rollBack: (() => void) | undefined;
  const { runs } = serve((saver) => ({
    admit(request) {
      if (request.spec.runId === "caller") rollBack ??= snapshotStore(store);
      else {
        rollBack!();
        rollBack = () => {};
      }
      return saver.admit(request);
    },
  }));
  const submit = () => cluster.settle(runs.submit({ graph: "caller", runId: "caller", input: 0 as never }));
  await submit();
  await cluster.advance(1_000);
  expect(store.runs.has("caller")).toBe(false);

  await submit();
  await cluster.advance(30_000);

  expect(succeeded()).toHaveLength(2);
  expect(store.runs.size).toBe(2);
});

test("a workflow's submission is admitted again if it is lost just before it moves into its line", async () => {
  const { cluster, store, serve, succeeded } = await setup();
  let rollBack: (() => void) | undefined;
  const { runs } = serve((saver) => ({
    admit(request) {
      if (request.spec.submittedBy) rollBack ??= snapshotStore(store);
      return saver.admit(request);
    },
    updateRun(runId, update) {
      if (runId !== "caller" && rollBack) {
        rollBack();
        rollBack = () => {};
      }
      return saver.updateRun(runId, update);
    },
  }));

  await cluster.settle(runs.submit({ graph: "caller", runId: "caller", input: 0 as never }));
  await cluster.advance(30_000);

  expect(succeeded()).toHaveLength(2);
});

test("a webhook that is lost just before its run's admission is stored again", async () => {
  const { cluster, store, serve, loseDocuments } = await setup();
  const { runs } = serve((saver) => ({
    admit(admission) {
      loseDocuments("webhook/");
      return saver.admit(admission);
    },
  }));

  await cluster.settle(runs.submit({ graph: "steps", runId: "r", webhook: "http://127.0.0.1/hook" }));

  expect(store.documents.has("webhook/r")).toBe(true);
});

test("a repeated answer is sent again if a failover has lost it and kept its alias", async () => {
  const { cluster, store, serve } = await setup();
  const { runs } = serve();
  await cluster.settle(runs.submit({ graph: "job", runId: "r", input: "question" as never }));
  await cluster.until(() => cluster.runState().status === "interrupted");
  const rollBack = snapshotShard(store, (threadId) => threadId === "r");
  const answer = () => cluster.settle(runs.api.resume({ threadId: "r", runId: "answer", answer: true }));
  await answer();
  await cluster.until(() => cluster.runState().status === "succeeded");
  rollBack();

  await answer();

  expect(await cluster.until(() => cluster.runState().status === "succeeded")).toBe(true);
});

/** Returns two versions of a workflow, and a cluster whose worker has just registered the first. */
async function deployFirstVersion() {
  const [first, second] = ["1", "2"].map((version) => workflow({ name: "task", version }, () => version).plan) as [
    Plan,
    Plan,
  ];
  const cluster = new TestCluster(first);
  const rollBack = snapshotStore(cluster.world.store);
  const { proc } = await cluster.addWorker("w0");
  return { cluster, first, second, proc, rollBack };
}

test("an answer does not undo a cancellation that has woken its run just before it is stored", async () => {
  const { cluster, serve } = await setup();
  const { runs } = serve((saver) => ({
    waits: overrideMethods<Saver["waits"]>(saver.waits, {
      async send(message) {
        const run = (await saver.getRun("asking"))!;
        await wakeRun(saver, run, { coordinator: anyone, atMs: 0, from: { ...run.state, cancelRequested: true } });
        return await saver.waits.send(message);
      },
    }),
  }));
  await cluster.settle(runs.submit({ graph: "job", runId: "asking", input: "question" as never }));
  await cluster.advance(500);

  await cluster.settle(runs.resume({ threadId: "asking", answer: true }).catch(() => undefined));
  await cluster.advance(30_000);

  expect(cluster.runState("asking").status).toBe("cancelled");
});

test("a run moves to the next version although the registration of its own was lost", async () => {
  const { cluster, second, proc, rollBack } = await deployFirstVersion();
  rollBack();
  await cluster.advance(3_000);
  const accepting = cluster.addCoordinator();
  await cluster.settle(accepting.coordinator.connect());
  proc.kill();
  await cluster.settle(accepting.coordinator.start(cluster.request()));
  accepting.proc.kill();

  await cluster.addWorker("w0", { graphs: [second] });
  await cluster.settle(cluster.addCoordinator().coordinator.connect());

  expect(await cluster.until(() => cluster.runState().status === "succeeded")).toBe(true);
});

test("a worker restores its registration again if a second failover loses it", async () => {
  const { cluster, first, rollBack } = await deployFirstVersion();
  rollBack();
  await cluster.advance(3_000);
  cluster.world.store.documents.clear();

  await cluster.advance(2_000);

  expect(await readCatalog(cluster.world.open(), "task")).toMatchObject([{ version: first.version }]);
});

test("a worker that finds its registration leaves a later worker's version the current one", async () => {
  const { cluster, first, second } = await deployFirstVersion();
  await cluster.addWorker("w1", { graphs: [second] });
  const documents = [...cluster.world.store.documents.values()];

  await cluster.advance(60_000);

  expect([...cluster.world.store.documents.values()]).toEqual(documents);
  const catalog = await readCatalog(cluster.world.open(), "task");
  expect(catalog.map(({ version }) => version)).toEqual([first.version, second.version]);
});

test("a worker that restores its registration leaves a later worker's version the current one", async () => {
  const { cluster, first, second, rollBack } = await deployFirstVersion();
  rollBack();
  await cluster.addWorker("w1", { graphs: [second] });

  await cluster.advance(60_000);

  const catalog = await readCatalog(cluster.world.open(), "task");
  expect(catalog.map(({ version, current }) => [version, current])).toEqual([
    [first.version, undefined],
    [second.version, true],
  ]);
});

test("a thread keeps its residency rule if that is lost just before a run's admission", async () => {
  const [ports, region] = [virtualPorts(), "eu-west-1"];
  const saver = new MemorySaver({ region });
  const checkpointer = overrideMethods<Saver>(saver, {
    async admit(admission) {
      await saver.deleteDocument("residency/t", (await saver.getDocument("residency/t"))!.version);
      return await saver.admit(admission);
    },
  });
  const graph = entrypoint({ name: "private", checkpointer, ports, region }, () => "done");

  await ports.settle(graph.invoke({}, { threadId: "t", residency: { regions: [region] } }));

  expect(await new ThreadRuleStore(saver, ports.ids).get("t")).toEqual({ regions: [region] });
});
