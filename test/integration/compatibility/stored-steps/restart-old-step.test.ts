/** A run that halts in a step which release 0.6 began continues once an operator has restarted that step. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { NodeRunContext } from "../../../../src/mod.ts";
import { describeRetryPreview } from "../../../../src/run/api/repair/describe-retry-preview.ts";
import { root } from "../../../support/imports.ts";
import { run as runProcess } from "../../../support/process.ts";
import { checkoutRelease } from "../../../support/releases.ts";
import { until } from "../../../support/wait.ts";
import { type AppApi, loadAppApi } from "../steps-in-flight.ts";

const [released, current] = [await loadAppApi(checkoutRelease("0.6.0")), await loadAppApi(root)];
const from = { name: current.START };

/** The stored position of `taskName` holds another task after a rename, which no record explains. */
function defineGraphs(api: AppApi, taskName: string, effects: [name: string, key: string][]) {
  const perform = (ctx: NodeRunContext, name: string) =>
    ctx.task(name, () => void effects.push([name, api.getConfig().idempotencyKey]));
  const watcher = api.entrypoint("watcher", (_: string, ctx) => ctx.waitForSignal("stop"));
  const pay = api.entrypoint("pay", async (_: string, ctx) => [await perform(ctx, taskName), ctx.interrupt("Pay?")][1]);
  const parent = api.entrypoint("parent", async (_: string, ctx) => {
    await perform(ctx, "prepare");
    return await ctx.runChild(pay, "");
  });
  const order = new api.StateGraph({ audit: api.Annotation<string>, shipped: api.Annotation<unknown> })
    .addNode("audit", async (_, ctx) => ({ audit: await perform(ctx, "audit").then(() => "done") }))
    .addNode("ship", async (_, ctx) => {
      await perform(ctx, taskName);
      await ctx.startChild(watcher, "");
      return { shipped: ctx.interrupt("Ship?") };
    })
    .addEdge(api.START, "audit")
    .addEdge(api.START, "ship")
    .compile({ name: "order" });
  return { order, watcher, pay, parent };
}

/** Leaves run `r` of the graph at a question under 0.6, and answers it under this release. */
async function haltAfterUpgrade(graph: "order" | "parent") {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-restart-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const store = `sqlite://${join(folder, "store.db")}`;
  const effects: [string, string][] = [];
  const start = async (api: AppApi, taskName: string) => {
    const graphs = defineGraphs(api, taskName, effects);
    const app = api.createApp({ name: folder + taskName, graphs, store, logger: { log() {} } });
    onTestFinished(() => app.close());
    await app.start();
    return app;
  };
  const before = await start(released, "charge");
  await before.runs.submit({ graph, threadId: "t", runId: "r", input: graph === "order" ? {} : "" });
  await before.runs.wait("r", { follow: true } as object);
  await before.close();
  const app = await start(current, "charge card");
  const run = app.graphs[graph].run("r");
  const answer = async () => {
    const findQuestion = async () => (await run.get()).interrupts.find(({ value }) => typeof value === "string");
    await until(findQuestion, { what: "a question" });
    await run.answer((await findQuestion())!.id, true);
  };
  await answer();
  await until(async () => (await run.get()).status === "failed", { what: "the run to halt" });
  return { app, run, store, effects, answer, error: (await run.get()).error! };
}

test("the restart keeps finished nodes, runs the others with new keys, and replaces their children", async () => {
  const { app, run, store, effects, answer, error } = await haltAfterUpgrade("order");
  expect(error.details).toMatchObject({ reason: "replay-mode-changed" });
  const command = /"agentmatic (runs retry r --restart-step)"/.exec(error.message)![1]!.split(" ");
  const cli = (...args: string[]) =>
    runProcess(process.execPath, [join(root, "bin/agentmatic.ts"), ...args, "--store", store]);

  const preview = await run.previewRetry({ from });
  const childId = preview.discarded.at(-1)!.id!;
  expect(preview.discarded.toSorted((a, b) => a.name!.localeCompare(b.name!))).toEqual([
    { name: "charge", status: "finished", newKey: true },
    { name: "interrupt", status: "answered", newKey: true },
    { name: "ship", status: "stopped", newKey: true },
    { name: "watcher", id: childId, status: "cancelled", newKey: true },
  ]);
  expect(describeRetryPreview(preview).join()).toContain(`cancelled: "watcher" (${childId})`);
  await expect(run.retry({ from })).rejects.toMatchObject({ details: { reason: "retry-needs-confirm" } });
  expect((await cli("runs", "retry", "--status", "failed", "--restart-step")).output).toContain("requires a run ID");

  expect(await cli(...command, "--confirm", preview.confirm)).toMatchObject({ code: 0 });
  await until(async () => (await app.graphs.watcher.run(childId).get()).status === "cancelled", { what: "the child" });
  await answer();
  expect(await run.result()).toEqual({ audit: "done", shipped: true });
  expect(effects.map(([name]) => name).sort()).toEqual(["audit", "charge", "charge card"]);
  expect(new Set(effects.map(([, key]) => key)).size).toBe(3);
});

test("a halted child is restarted by itself, and its parent continues with a plain retry", async () => {
  const { app, run, effects, answer, error } = await haltAfterUpgrade("parent");
  const childId = error.details!.childRunId as string;
  expect(error.message).toContain(`runs retry ${childId} --restart-step`);
  await expect(run.previewRetry({ from })).rejects.toMatchObject({ details: { reason: "retry-not-halted" } });
  const child = app.graphs.pay.run(childId);
  await child.retry({ from, confirm: (await child.previewRetry({ from })).confirm });
  await run.retry();
  await answer();
  expect(await run.result()).toBe(true);
  expect(effects.map(([name]) => name)).toEqual(["prepare", "charge", "charge card"]);
});

test("a run that has failed for another reason cannot restart its step", async () => {
  const flow = current.workflow("flow", () => Promise.reject(new Error("down")));
  await using app = current.createApp({ name: "restart", graphs: { flow }, store: "memory:", logger: { log() {} } });
  await app.start();
  const run = await app.graphs.flow.submit("");
  await expect(run.result()).rejects.toThrow("down");
  await expect(run.retry({ from })).rejects.toMatchObject({ details: { reason: "retry-not-halted" } });
});
