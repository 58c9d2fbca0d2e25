/** What the deploy check and `getState` show of the steps that positional replay began. */

import { join } from "node:path";
import { expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { root } from "../../../support/imports.ts";
import { migrate } from "../../../support/migrate.ts";
import { createProject } from "../../../support/project.ts";
import { checkoutRelease } from "../../../support/releases.ts";
import { type AppApi, loadAppApi } from "../steps-in-flight.ts";

const [released, current] = [await loadAppApi(checkoutRelease("0.6.0")), await loadAppApi(root)];

function defineGraphs(api: AppApi, bodies: string[]) {
  const state = { draft: api.Annotation<unknown> };
  const review = new api.StateGraph(state)
    .addNode("sign", () => ({ draft: api.interrupt("Sign?") }))
    .addEdge(api.START, "sign")
    .compile({ name: "review" });
  const contract = new api.StateGraph(state)
    .addNode("ask", async (_, ctx) => (await ctx.invoke(review, { draft: "v1" })) as { draft: unknown }, {
      subgraphs: [review],
    })
    .addEdge(api.START, "ask")
    .compile({ name: "contract" });
  const pay = api.entrypoint("pay", async (_: object, ctx) => {
    bodies.push("pay");
    return [await ctx.task("charge", () => 1), ctx.interrupt("Ship?")];
  });
  // Two tasks share a call, whose record belongs to only one of them.
  const shared = api.entrypoint("shared", async (_: object, ctx) => {
    let token: Promise<string> | undefined;
    const readToken = () => (token ??= ctx.task("token", () => "secret"));
    await ctx.task("first", async () => await readToken());
    return await ctx.task("second", async () => [await readToken(), ctx.interrupt("Ship?")]);
  });
  return { contract, pay, shared };
}

async function pauseUnderOldRelease(runs: readonly (readonly [graph: string, runId: string])[]) {
  const folder = createProject();
  const bodies: string[] = [];
  const open = (api: AppApi) =>
    api.createApp({
      name: folder,
      graphs: defineGraphs(api, bodies),
      store: `sqlite://${join(folder, "store.db")}`,
      logger: { log() {} },
    });
  const before = open(released);
  await before.start();
  for (const [graph, runId] of runs) {
    await before.runs.submit({ graph, threadId: runId, runId, input: {} });
    await before.runs.wait(runId);
  }
  await before.close();
  await using store = new SqliteSaver({ path: join(folder, "store.db") });
  await migrate(store);
  bodies.length = 0;
  return { app: open(current), bodies };
}

test("the check executes no code of an old step, and passes it as unchecked", async () => {
  const { app, bodies } = await pauseUnderOldRelease([
    ["pay", "p"],
    ["contract", "c"],
  ]);
  const { ok, unchecked, groups } = await app.checkDeploy();
  expect([ok, unchecked, groups.map(({ cause }) => cause), bodies]).toEqual([true, 2, ["old step", "old step"], []]);
});

test("the check lists every run that will halt", async () => {
  const ids = ["s1", "s2", "s3", "s4", "s5"];
  await using app = (await pauseUnderOldRelease([["pay", "p"], ...ids.map((id) => ["shared", id] as const)])).app;
  const { ok, groups } = await app.checkDeploy();
  expect([ok, groups[0]!.cause, groups[0]!.examples.toSorted()]).toEqual([false, "replay-mode-changed", ids]);

  await app.start();
  const run = app.graphs.shared.run("s1");
  await run.answer((await run.get()).interrupts[0]!.id, true);
  await expect(run.result()).rejects.toMatchObject({ details: { reason: "replay-mode-changed" } });
});

test("getState shows a declared subgraph of an old step", async () => {
  await using app = (await pauseUnderOldRelease([["contract", "c"]])).app;
  await app.start();
  const { tasks } = (await app.graphs.contract.getState({ threadId: "c" }, { subgraphs: true }))!;
  expect(tasks[0]!.state).toMatchObject({ values: { draft: "v1" }, next: ["sign"] });
});
