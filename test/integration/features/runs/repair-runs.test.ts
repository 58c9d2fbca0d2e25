/** A group of runs is retried, restarted or cancelled as previewed, and only once. */

import { generateText } from "ai";
import { describe, expect, it } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { applyRepairs, previewRepairs, type RepairRequest } from "../../../../adapters/cluster/mod.ts";
import { Annotation, START, StateGraph, workflow } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { durableCall } from "../../../../src/sdk/ai-sdk/durable/durable-call.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";

async function start<Graphs extends object>(graphs: Graphs) {
  const app = createApp({ graphs, store: "memory:", logger: { log() {} } });
  await app.start();
  return app;
}

async function submit(runs: RunsApi, graph: string, runId: string, input: string = runId, threadId = runId) {
  await runs.submit({ graph, runId, threadId, input });
  return (await runs.wait(runId)).run.status;
}

/** Returns the plan, and the results of its runs. */
async function repair(runs: RunsApi, request: RepairRequest) {
  const plan = await previewRepairs(runs, request);
  const outcomes = await applyRepairs(runs, plan);
  expect(outcomes.filter(({ error }) => error)).toEqual([]);
  const results = await Promise.all(outcomes.map(({ runId }) => runs.wait(runId)));
  return { plan, ends: results.map(({ run, output }) => (run.status === "succeeded" ? output : run.status)) };
}

/** A service that is down at first, and logs its calls. */
function createService() {
  const service = {
    isDown: true,
    log: [] as string[],
    note: (text: string) => () => void service.log.push(text),
    call: (text: string) => async () => {
      service.log.push(text);
      if (service.isDown) throw new Error("the bank is down");
      return text;
    },
    recover() {
      service.isDown = false;
      service.log.length = 0;
    },
  };
  return service;
}

describe("a retry of a group", () => {
  it.each([
    ["rethrows", (error: unknown) => error],
    ["quotes the error", (error: unknown) => new Error(`Billing failed: ${(error as Error).message}`)],
  ])("runs the failed task of a job that marks its row and %s, once for each failure", async (_name, wrap) => {
    const bank = createService();
    const bill = workflow("bill", async (id: string, ctx) => {
      await ctx.task("load", bank.note(`load ${id}`));
      try {
        return await ctx.task("charge", bank.call(`charge ${id}`));
      } catch (error) {
        await ctx.task("mark failed", bank.note(`mark ${id}`));
        throw wrap(error);
      }
    });
    await using app = await start({ bill });
    for (const id of ["a", "b"]) await submit(app.runs, "bill", id);
    const request = { action: "retry", where: { graph: "bill" } } as const;
    const { plan, ends } = await repair(app.runs, request);
    expect(ends).toEqual(["failed", "failed"]);
    const effects = ['Runs again: "charge".', expect.stringContaining('discarded: "mark failed"')];
    expect(plan.runs).toMatchObject([{ effects, discardsWork: true }, { effects }]);

    bank.recover();
    expect(await applyRepairs(app.runs, plan)).toHaveLength(2);
    expect((await app.runs.get("a")).status).toBe("failed");
    expect((await repair(app.runs, request)).ends.sort()).toEqual(["charge a", "charge b"]);
    expect(bank.log.sort()).toEqual(["charge a", "charge b"]);
  });

  it("keeps the finished items of a batch, and runs all of its failed ones", async () => {
    const bank = createService();
    const batch = workflow("batch", async (_: string, ctx) => {
      const pay = (id: string) => ctx.task({ name: "pay", id }, id === "2" ? bank.note(id) : bank.call(id));
      const failure = (await Promise.allSettled(["1", "2", "3"].map(pay))).findLast(
        ({ status }) => status === "rejected",
      );
      if (!failure) return "paid";
      await ctx.task("mark failed", () => {});
      throw (failure as PromiseRejectedResult).reason;
    });
    await using app = await start({ batch });
    await submit(app.runs, "batch", "b");
    bank.recover();
    expect((await repair(app.runs, { action: "retry", where: {} })).ends).toEqual(["paid"]);
    expect(bank.log.sort()).toEqual(["1", "3"]);
  });

  it("asks about a later call that has the failed task's name and no id", async () => {
    const bank = createService();
    const save = workflow("save", async (_: string, ctx) => {
      await ctx.task("query", bank.call("insert")).catch(async (error: unknown) => {
        await ctx.task("query", bank.note("mark failed"));
        throw error;
      });
      return await ctx.task("query", bank.call("mark done"));
    });
    await using app = await start({ save });
    await submit(app.runs, "save", "s");
    bank.recover();
    const { plan } = await repair(app.runs, { action: "retry", where: {} });
    expect(plan.runs[0]!.skipped?.reason).toBe("needs-siblings");
    expect((await repair(app.runs, { action: "retry", siblings: "rerun", where: {} })).ends).toEqual(["mark done"]);
  });

  it("replaces a failed child through its parent", async () => {
    const bank = createService();
    const child = workflow("child", (_: string, ctx) => ctx.task("charge", bank.call("charge")));
    const parent = workflow("parent", (id: string, ctx) =>
      ctx.runChild(child, id).catch(async (error: unknown) => {
        await ctx.task("mark failed", () => {});
        throw error;
      }),
    );
    await using app = await start({ parent, child });
    await submit(app.runs, "parent", "p");
    bank.recover();
    const { plan, ends } = await repair(app.runs, { action: "retry", where: {} });
    expect(plan.runs.flatMap(({ skipped }) => skipped?.reason ?? [])).toEqual(["child"]);
    expect([ends, bank.log]).toEqual([["charge"], ["charge"]]);
  });

  it("repeats parallel model calls after an outage, and the proposed from is accepted too", async () => {
    let isDown = true;
    const model = scriptedModel(() => (isDown ? new Error("overloaded") : "fine"));
    const assess = workflow("assess", async (_: string, ctx) => {
      const ask = (id: string) =>
        durableCall(ctx, { id }, async (wrap) => (await generateText(wrap({ model, prompt: id }))).text);
      const [core, news] = await Promise.allSettled([ask("core"), ask("news")]);
      if (core.status === "fulfilled") return `${core.value} ${news.status}`;
      await ctx.task("mark failed", () => true);
      throw core.reason;
    });
    await using app = await start({ assess });
    for (const id of ["one", "group"]) await submit(app.runs, "assess", id);
    isDown = false;
    const options = { from: (await app.runs.previewRetry("one")).finalFailure!.from!, siblings: "rerun" } as const;
    await app.runs.retry("one", { ...options, confirm: (await app.runs.previewRetry("one", options)).confirm });
    expect((await app.runs.wait("one")).output).toBe("fine fulfilled");
    expect((await repair(app.runs, { action: "retry", where: {} })).ends).toEqual(["fine fulfilled"]);
  });

  it("leaves out runs that were replaced or cleaned up, and those of other tenants", async () => {
    const bank = createService();
    const plain = workflow("plain", (id: string, ctx) => ctx.task("charge", bank.call(id)));
    const tidy = workflow({ name: "tidy", cleanup: () => {} }, (id: string, ctx) => ctx.task("charge", bank.call(id)));
    await using app = await start({ plain, tidy });
    const runs = scopeRunsToTenant(app.runs, "acme", systemPorts.ids);
    await submit(scopeRunsToTenant(app.runs, "other", systemPorts.ids), "plain", "new");
    for (const id of ["old", "new"]) await submit(runs, "plain", id, id, "thread");
    await submit(runs, "tidy", "tidy");
    bank.recover();
    const { plan, ends } = await repair(runs, { action: "retry", where: {} });
    const reasons = Object.fromEntries(plan.runs.map(({ runId, skipped }) => [runId, skipped?.reason]));
    expect([reasons, ends]).toEqual([{ old: "replaced", new: undefined, tidy: "cleaned-up" }, ["new"]]);
    expect((await repair(runs, { action: "retry", afterCleanup: true, where: {} })).ends).toEqual(["tidy"]);
    const wrong = runs.repair!("old", { action: "retry", confirm: plan.runs.find(({ confirm }) => confirm)!.confirm });
    await expect(wrong).rejects.toEqual(errorWith("FailedPrecondition"));
  });
});

describe("a restart", () => {
  it("runs a workflow and its children again with new keys, without its delay, and once", async () => {
    const bank = createService();
    const keys = new Set<string>();
    const child = workflow("child", (_: string, ctx) => ctx.task("reserve", bank.note("reserve")));
    const order = workflow("order", async (id: string, ctx) => {
      await ctx.task("load", () => void keys.add(ctx.idempotencyKey));
      await ctx.runChild(child, id, { id: "seat" });
      return await ctx.task("charge", bank.call(`charge ${id}`));
    });
    await using app = await start({ order, child });
    await app.runs.submit({ graph: "order", runId: "o", input: "7", delayMs: 1 });
    await app.runs.wait("o");
    const plan = await previewRepairs(app.runs, { action: "restart", where: {} });
    bank.recover();
    await Promise.all([applyRepairs(app.runs, plan), applyRepairs(app.runs, plan)]);
    expect((await app.runs.wait("o")).output).toBe("charge 7");
    await applyRepairs(app.runs, plan);
    expect([keys.size, bank.log]).toEqual([2, ["reserve", "charge 7"]]);
    const { tasks } = await app.runs.listTasks({ runId: "o" });
    expect(tasks.map(({ name, status, round = 1 }) => `${name} ${status} ${round}`)).toEqual([
      "load succeeded 1",
      "charge failed 1",
      "load succeeded 2",
      "charge succeeded 2",
    ]);
  });

  it.each([
    ["its first step", false, false],
    ["a later step", true, false],
    ["a thread with history", true, true],
  ])("applies the input of a graph once after a failure in %s", async (_name, hasFirstStep, hasHistory) => {
    const bank = createService();
    const items = Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
    const builder = new StateGraph({ items })
      .addNode("charge", async (_state, ctx) => {
        await ctx.task("look up", bank.note("look up"));
        return { items: [await bank.call("charged")()] };
      })
      .addNode("load", () => ({ items: ["loaded"] }));
    const graph = (
      hasFirstStep
        ? builder.addEdge(START, "load").addEdge("load", "charge")
        : builder.addEdge(START, "charge").addEdge("charge", "load")
    ).compile({ name: "graph" });
    await using app = await start({ graph });
    const run = async (runId: string) => {
      await app.runs.submit({ graph: "graph", runId, threadId: "t", input: { items: [runId] } });
      await app.runs.wait(runId);
    };
    bank.isDown = !hasHistory;
    if (hasHistory) await run("earlier");
    bank.isDown = true;
    await run("input");
    bank.recover();
    const steps = hasFirstStep ? ["loaded", "charged"] : ["charged", "loaded"];
    const { ends } = await repair(app.runs, { action: "restart", where: {} });
    expect(ends).toEqual([{ items: [...(hasHistory ? ["earlier", ...steps] : []), "input", ...steps] }]);
    expect(bank.log).toEqual(["look up", "charged"]);
  });
});

it("a cancellation stops the waiting runs, and a repeat spares one that has been retried since", async () => {
  const ask = workflow("ask", (id: string, ctx) => (id === "done" ? id : ctx.interrupt("Go?")));
  await using app = await start({ ask });
  for (const id of ["done", "waiting"]) await submit(app.runs, "ask", id);
  const { plan, ends } = await repair(app.runs, { action: "cancel", where: { graph: "ask" } });
  expect(ends).toEqual(["cancelled"]);
  expect((await app.runs.previewRepair("done", { action: "cancel" })).skipped?.reason).toBe("ended");
  await app.runs.retry("waiting");
  await app.runs.wait("waiting");
  await applyRepairs(app.runs, plan);
  expect((await app.runs.get("waiting")).status).toBe("interrupted");
});

it("a cancellation of a backlog starts none of its runs", async () => {
  const started: string[] = [];
  const sync = workflow({ name: "sync", concurrency: 1 }, async (id: string, ctx) => {
    await ctx.task("start", () => void started.push(id));
    return ctx.interrupt("Go?");
  });
  await using app = await start({ sync });
  await submit(app.runs, "sync", "holder");
  for (let n = 0; n < 40; n++) await app.runs.submit({ graph: "sync", input: `waiter ${n}` });
  const { ends } = await repair(app.runs, { action: "cancel", where: { graph: "sync" } });
  expect([ends, started]).toEqual([Array(41).fill("cancelled"), ["holder"]]);
});

it("a misspelled filter is refused instead of selecting every run", async () => {
  await using app = await start({ idle: workflow("idle", () => {}) });
  const preview = previewRepairs(app.runs, { action: "cancel", where: { workflow: "billing" } as never });
  await expect(preview).rejects.toEqual(invalidField("where.workflow"));
});

it("runSchedule starts one run for each idempotency key, also with overlap: skip", async () => {
  const sync = workflow({ name: "sync", schedule: { cron: "0 0 1 1 *", overlap: "skip" } }, (_, ctx) =>
    ctx.interrupt("Go?"),
  );
  await using app = await start({ sync });
  const run = (idempotencyKey: string) => app.runs.runSchedule("workflow.sync", { idempotencyKey });
  const ids = [...(await Promise.all([run("a"), run("a")])), await run("a")].map(({ runId }) => runId);
  expect(new Set(ids).size).toBe(1);
  await app.runs.cancel(ids[0]!);
  expect((await run("b")).runId).not.toBe(ids[0]);
  expect((await run("a")).runId).toBe(ids[0]);
  expect(await app.runs.schedules()).toEqual([expect.not.objectContaining({ manualRuns: expect.anything() })]);
});
