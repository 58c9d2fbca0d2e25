import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../../adapters/app/mod.ts";
import { Annotation, START, StateGraph, workflow } from "../../../../../src/mod.ts";
import { pendingWaits, raisedWaits, readWaitingHead } from "../../../../../src/storage/waits/pending-waits.ts";
import { PostgresFixture } from "../fixture.ts";

test("a read of waits leaves out the results of tasks, and finds the same waits", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  const report = workflow("report", async (_: unknown, ctx) => {
    await ctx.task("render", () => "x".repeat(100_000));
    await ctx.waitForSignal("first");
    await ctx.waitForSignal("second");
  });
  // One node has finished after its wait, and only its result shows that.
  const parallel = new StateGraph({ n: Annotation<number>() })
    .addNode("a", async (_, ctx) => void (await ctx.waitForSignal("first")))
    .addNode("b", async (_, ctx) => void (await ctx.waitForSignal("second")))
    .addEdge(START, "a")
    .addEdge(START, "b")
    .compile({ name: "parallel" });
  const app = createApp({ graphs: { report, parallel }, store: saver });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();

  for (const run of [await app.graphs.report.submit({}), await app.graphs.parallel.submit({})]) {
    await run.signal("first", 1);
    for await (const { interrupts } of run.watch())
      if (interrupts.length === 1 && interrupts[0]!.wait?.signal === "second") break;
    const [whole, hinted] = [(await saver.get(run.id, ""))!, (await readWaitingHead(saver, run.id))!];
    expect(pendingWaits(hinted)).toMatchObject([{ wait: { signal: "second" } }]);
    expect(raisedWaits(hinted)).toEqual(raisedWaits(whole));
    expect(hinted.writes.reduce((bytes, { data }) => bytes + data.length, 0)).toBeLessThan(2_000);
  }
  await app.close();
});
