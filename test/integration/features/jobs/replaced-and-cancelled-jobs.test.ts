/** A job keeps its ID, its end and its cleanup when new input replaces it, or an answer races its cancellation. */

import { expect, it } from "vitest";
import { AgentmaticError, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { end } from "../../../../src/run/lifecycle/state-transitions.ts";
import { createDeployment } from "../job-apps.ts";

it("gives the cleanup of a replaced run that run's ID", async () => {
  const { start, ports } = createDeployment();
  const cleaned: string[] = [];
  const job = workflow({ name: "job", cleanup: (_input, _info, ctx) => cleaned.push(ctx.runId) }, (_: 0, ctx) =>
    ctx.interrupt("Go?"),
  );
  const { graphs } = await start({ job });
  for (const runId of ["old", "new"]) {
    await ports.settle(graphs.job.submit(0, { runId, threadId: "t" }));
    await ports.advance(1_000);
  }
  expect(cleaned).toEqual(["old"]);
});

it("keeps a run cancelled when an answer loses to the cancellation", async () => {
  const { start, ports, openStore } = createDeployment();
  const [store, statuses] = [openStore(), [] as string[]];
  const { runs } = await start({ job: workflow("job", (_: 0, ctx) => ctx.interrupt("Go?")) }, { store });
  await runs.submit({ graph: "job", runId: "job", input: 0 });
  await ports.advance(1_000);
  const send = store.waits.send.bind(store.waits);
  store.waits.send = async (message) => {
    store.waits.send = send;
    await runs.cancel("job");
    const sent = await send(message);
    statuses.push((await store.getRun("job"))!.state.status);
    return sent;
  };
  await ports.settle(Promise.allSettled([runs.resume({ threadId: "job", answer: true })]));
  await ports.advance(1_000);
  expect([...statuses, (await runs.get("job")).status]).toEqual(["cancelled", "cancelled"]);
});

it("keeps a run cancelled when an answer loses to a cancellation that waits for the thread", async () => {
  const { start, ports, openStore } = createDeployment();
  const [store, events] = [openStore(), [] as string[]];
  const job = workflow({ name: "job", cleanup: () => events.push("cleaned") }, async (_: 0, ctx) => {
    ctx.interrupt("Go?");
    await ctx.task("go", () => events.push("went"));
  });
  const { runs } = await start({ job }, { store });
  await runs.submit({ graph: "job", runId: "job", input: 0 });
  await ports.advance(1_000);
  const send = store.waits.send.bind(store.waits);
  store.waits.send = async (message) => {
    store.waits.send = send;
    const spec = { ...(await store.getRun("job"))!.spec, runId: "update", kind: "update" as const };
    const { record } = await store.admit({ spec, coordinator: null, whenBusy: "enqueue" });
    await runs.cancel("job");
    await store.updateRun("update", end(record, "cancelled", { checkpointId: null }));
    return await send(message);
  };
  await ports.settle(Promise.allSettled([runs.resume({ threadId: "job", answer: true })]));
  await ports.advance(20_000);
  expect([(await runs.get("job")).status, events]).toEqual(["cancelled", ["cleaned"]]);
});

it("ends no run without its cleanup if a cancellation fails while an answer is queued", async () => {
  const { start, ports, openStore } = createDeployment();
  const [store, cleaned] = [openStore(), [] as string[]];
  const job = workflow({ name: "job", cleanup: () => cleaned.push("job") }, async (_: 0, ctx) => {
    ctx.interrupt("Go?");
    await ctx.waitForSignal("never");
  });
  const busy = workflow("busy", (_: 0, ctx) => ctx.task("work", () => sleep(ports.timers, 5_000)));
  const { runs } = await start({ job, busy }, { store, slots: 1 });
  for (const graph of ["job", "busy"]) {
    await runs.submit({ graph, runId: graph, input: 0 });
    await ports.advance(1_000);
  }
  await ports.settle(runs.resume({ threadId: "job", answer: true }));
  const updateRun = store.updateRun.bind(store);
  store.updateRun = () => Promise.reject(new AgentmaticError("Unavailable", "planned"));
  await expect(ports.settle(runs.cancel("job"))).rejects.toThrow();
  store.updateRun = updateRun;
  await ports.advance(10_000);
  expect([(await runs.get("job")).status, cleaned]).toEqual(["interrupted", []]);

  await ports.settle(runs.cancel("job"));
  await ports.advance(1_000);
  expect([(await runs.get("job")).status, cleaned]).toEqual(["cancelled", ["job"]]);
});

it("spares the next run when a run with a queued answer is cancelled and replaced at once", async () => {
  const { start, ports, openStore } = createDeployment();
  const [store, cleaned] = [openStore(), [] as string[]];
  const job = workflow(
    { name: "job", key: () => "k", whenBusy: "interrupt", cleanup: (id: string) => cleaned.push(id) },
    (_id: string, ctx) => ctx.interrupt("Go?"),
  );
  const busy = workflow("busy", (_: 0, ctx) => ctx.task("work", () => sleep(ports.timers, 5_000)));
  const { runs } = await start({ job, busy }, { store, slots: 1 });
  const { threadId } = await runs.submit({ graph: "job", runId: "old", input: "old" });
  await ports.advance(1_000);
  await runs.submit({ graph: "busy", input: 0 });
  await ports.advance(1_000);
  await ports.settle(runs.resume({ threadId, answer: true }));
  const updateRun = store.updateRun.bind(store);
  store.updateRun = async (...args) => {
    store.updateRun = updateRun;
    await runs.submit({ graph: "job", runId: "new", input: "new" });
    return await updateRun(...args);
  };
  await ports.settle(runs.cancel("old"));
  await ports.advance(10_000);
  expect([cleaned, (await runs.get("new")).status]).toEqual([["old"], "interrupted"]);
});

it("completes the cancellation of a run that paused just before its process stopped", async () => {
  const { start, ports, openStore } = createDeployment();
  const [store, cleaned] = [openStore(), [] as string[]];
  const job = workflow({ name: "job", cleanup: () => cleaned.push("job") }, (_: 0, ctx) => ctx.interrupt("Go?"));
  const first = await start({ job }, { store });
  const commit = store.commit.bind(store);
  store.commit = async (commits) => {
    if (commits.some(({ finish }) => finish)) {
      const fail = () => Promise.reject(new AgentmaticError("Unavailable", "planned"));
      Object.assign(store.waits, { wake: fail, replaceRun: fail });
      await first.runs.cancel("job");
    }
    return await commit(commits);
  };
  await first.runs.submit({ graph: "job", runId: "job", input: 0 });
  await ports.advance(1_000);
  expect(await first.runs.get("job")).toMatchObject({ status: "interrupted", cancelRequested: true });
  await ports.settle(first.close());

  const { runs } = await start({ job });
  await ports.advance(20_000);
  expect([(await runs.get("job")).status, cleaned]).toEqual(["cancelled", ["job"]]);
});

it("names the run in a thread's state and history, after a wake-up and an answer", async () => {
  const { start, ports } = createDeployment();
  const job = workflow("job", async (_: 0, ctx) => {
    await ctx.sleep(5_000);
    ctx.interrupt("Go?");
    await ctx.sleep(5_000);
  });
  const { runs, graphs } = await start({ job });
  const run = await graphs.job.submit(0, { runId: "r" });
  await ports.advance(10_000);
  await ports.settle(run.answer((await run.get()).interrupts[0]!.id, true));
  await ports.settle(run.result());
  const states = [await runs.getState({ threadId: "r" }), ...(await runs.getHistory({ threadId: "r" }))];
  expect(states.map(({ runId }) => runId)).toEqual(["r", "r", "r"]);
});

it("reads a thread's state and history although the record of its run is corrupt", async () => {
  const { start, ports, openStore } = createDeployment();
  const store = openStore();
  const { runs, graphs } = await start({ job: workflow("job", async (_: 0) => "done") }, { store });
  await ports.settle((await graphs.job.submit(0, { runId: "r", threadId: "t" })).result());
  store.getRun = () => Promise.reject(new AgentmaticError("DataLoss", "The run's record is corrupt."));
  const states = [await runs.getState({ threadId: "t" }), ...(await runs.getHistory({ threadId: "t" }))];
  expect(new Set(states.map(({ runId }) => runId))).toEqual(new Set(["r"]));
});
