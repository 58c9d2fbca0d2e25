/** A function that waits many times stores its older resume values in pages. */
import { expect, test } from "vitest";
import {
  Annotation,
  Command,
  MemorySaver,
  type NodeRunContext,
  START,
  StateGraph,
  workflow,
} from "../../../../src/mod.ts";
import type { TaskWritesRequest } from "../../../../src/storage/checkpoint/saver.ts";
import { interceptSaver } from "../../../support/faults/intercept-saver.ts";
import { createDeployment } from "../job-apps.ts";

const range = (length: number) => Array.from({ length }, (_, index) => index);

test.each(["signal", "answer"])("the writes for each %s do not grow with the run's history", async (kind) => {
  const { ports, start, openStore } = createDeployment();
  let bytes = 0;
  const store = interceptSaver(openStore(), (method, [batch], call) => {
    if (method === "commit" || method === "putWrites")
      for (const { writes = [] } of batch as TaskWritesRequest[]) for (const { data } of writes) bytes += data.length;
    return call();
  });
  const job = workflow("job", async (_: number, ctx) => {
    const items: unknown[] = [];
    while (items.length < 64) items.push(kind === "signal" ? await ctx.waitForSignal("item") : ctx.interrupt("next?"));
    return items;
  });
  const run = await (await start({ job }, { store })).graphs.job.submit(0);
  const written: number[] = [];
  for (const item of range(64)) {
    await ports.advance(100);
    if (item % 16 === 15) written.push(bytes);
    if (kind === "signal") await ports.settle(run.signal("item", item));
    else await ports.settle(run.answer((await run.get()).interrupts[0]!.id, item));
  }
  expect(await ports.settle(run.result())).toEqual(range(64));
  expect(written[3]! - written[2]!).toBeLessThan((written[1]! - written[0]!) * 1.05);
});

test("a run lists all of its waits, and a retry can go back to an early one", async () => {
  const { ports, start } = createDeployment();
  const job = workflow("job", async (_: number, ctx) => {
    await ctx.task("open", () => {});
    for (const _ of range(40)) await ctx.sleep(2_000);
    throw new Error("failed");
  });
  const app = await start({ job });
  const run = await app.graphs.job.submit(0);
  await expect(ports.settle(run.result())).rejects.toThrow("failed");
  const { waits = [] } = await app.runs.listTasks!({ runId: run.id, waits: true });
  expect(waits).toHaveLength(40);
  const { discarded } = await app.runs.previewRetry!(run.id, { from: { name: "open" }, siblings: "rerun" });
  expect(discarded.filter(({ name }) => name === "sleep")).toHaveLength(40);
});

async function answerTwenty() {
  const graph = new StateGraph({ items: Annotation<unknown[]>(), note: Annotation<string>() })
    .addNode("ask", (_, ctx: NodeRunContext) => ({ items: range(21).map((item) => ctx.interrupt(item)) }))
    .addEdge(START, "ask")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, { threadId: "t" });
  for (const resume of range(20)) await graph.invoke(new Command({ resume }), { threadId: "t" });
  return graph;
}

test("a state update keeps every earlier answer", async () => {
  const graph = await answerTwenty();
  await graph.updateState({ threadId: "t" }, { note: "edited" }, START);
  expect(await graph.invoke(new Command({ resume: 20 }), { threadId: "t" })).toMatchObject({ items: range(21) });
});

test("a fork inherits every earlier answer", async () => {
  const graph = await answerTwenty();
  const { config } = (await graph.getState({ threadId: "t" }))!;
  await graph.invoke(new Command({ resume: 20 }), { threadId: "t" });
  expect(await graph.invoke(new Command({ resume: "other" }), config)).toEqual({ items: [...range(20), "other"] });
});
