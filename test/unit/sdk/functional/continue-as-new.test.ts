import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import {
  Annotation,
  MemorySaver,
  type Saver,
  START,
  StateGraph,
  type Workflow,
  workflow,
} from "../../../../src/mod.ts";
import { RunExpiry } from "../../../../src/storage/savers.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { createProject } from "../../../support/project.ts";
import { until } from "../../../support/wait.ts";
import { TestThread } from "../../engine/replay/test-thread.ts";

const countTo = (last: number, options = {}) =>
  workflow({ name: "count", ...options }, async (round: number, ctx) => {
    await ctx.task("work", () => "done");
    return round < last ? ctx.continueAsNew(round + 1) : `ended at ${round}`;
  });

async function startApp<Graphs extends Parameters<typeof createApp>[0]["graphs"]>(
  graphs: Graphs,
  store: Saver = new MemorySaver(),
) {
  const app = createApp({ name: crypto.randomUUID(), graphs, store });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return { app, store };
}

describe("the caller gets the last round's result", () => {
  test("without a store, beyond the step limit", async () => {
    expect(await countTo(30).invoke(0, { maxSteps: 5 })).toBe("ended at 30");
  });

  test("from a subgraph and from a child", async () => {
    const count = countTo(3);
    const parent = workflow("parent", async (_: unknown, ctx) => [
      await ctx.invoke(count, 1),
      await ctx.runChild(count, 0),
    ]);
    const { app } = await startApp({ parent, count });
    expect(await (await app.graphs.parent.submit({})).result()).toEqual(["ended at 3", "ended at 3"]);
  });

  test.each([
    ["without a store", async () => countTo(2)],
    ["with a checkpointer", async () => countTo(2, { checkpointer: new MemorySaver() })],
    ["in an app", async () => (await startApp({ count: countTo(2) })).app.graphs.count],
  ])("and streams show no other, %s", async (_where, open) => {
    const count = await open();
    const read = (streamMode: "values" | "updates") => collect(count.stream(0, { threadId: streamMode, streamMode }));
    expect(await read("values")).toEqual(["ended at 2"]);
    const updates = await read("updates");
    expect(updates.filter((update) => "count" in (update as object))).toEqual([{ count: "ended at 2" }]);
  });
});

test("chainLimits bounds the rounds", async () => {
  const endless = countTo(Number.POSITIVE_INFINITY, { checkpointer: new MemorySaver() });
  await expect(endless.invoke(0, { threadId: "t", chainLimits: { maxSteps: 5 } })).rejects.toMatchObject({
    message: expect.stringContaining("5"),
  });
});

test("a mutated input reaches the next round after a pause", async () => {
  const ports = virtualPorts();
  const gather = workflow({ name: "gather", checkpointer: new MemorySaver(), ports }, async (seen: number[], ctx) => {
    await ctx.sleep(1_000, { id: "pause" });
    seen.push(seen.length);
    return seen.length < 4 ? ctx.continueAsNew(seen) : seen;
  });
  expect(await ports.settle(gather.invoke([], { threadId: "t" }))).toEqual([0, 1, 2, 3]);
});

test("each signal is taken once and in order, with a key for each round, whichever write a crash hits", async () => {
  const keys = new Map<string, number>();
  const account = workflow("account", async (deposits: number[], ctx) => {
    const amount = (await ctx.waitForSignal<number>("deposit"))!;
    await ctx.task("book", () => void keys.set(ctx.idempotencyKey, amount));
    await ctx.sleep(40 * 86_400_000, { id: "cool down" });
    return amount === 3 ? [...deposits, amount] : ctx.continueAsNew([...deposits, amount]);
  });
  const signals = [1, 2, 3].map((payload) => ({ name: "deposit", payload }));
  const report = await checkCrashes({ graph: account, input: [], signals, ports: virtualPorts });
  expect(report).toMatchObject({ values: [1, 2, 3] });
  expect([...keys.values()]).toEqual([1, 2, 3]);
});

describe("is refused", () => {
  const misuse = errorWith("FailedPrecondition", { reason: "next-round" });
  const causeOf = (running: Promise<unknown>) => running.catch((error: Error) => error.cause ?? error);
  type Rounds = { continueAsNew(input: unknown): unknown };

  test.each<[string, Parameters<typeof workflow<number, unknown>>[1]]>([
    ["in a task", (_, ctx) => ctx.task("next", () => ctx.continueAsNew(1))],
    ["twice", (_, ctx) => Promise.all([ctx.continueAsNew(1), ctx.continueAsNew(2)])],
    ["before another result", (_, ctx) => ctx.continueAsNew(1).then(() => "other")],
  ])("%s", async (_how, run) => {
    expect(await causeOf(workflow("wrong", run).invoke(0))).toEqual(misuse);
  });

  test("in a node", async () => {
    const run = (_: unknown, ctx: unknown) => void (ctx as Rounds).continueAsNew({});
    const graph = new StateGraph({ n: Annotation<number>() }).addNode("a", run).addEdge(START, "a");
    expect(await causeOf(graph.compile({ replay: "named" }).invoke({}))).toEqual(misuse);
  });
});

test.each([
  ["sleeps", 0, true],
  ["one answer", 1, true],
  ["two answers and no input", 2, false],
])("run expiry leaves only the last rounds of a loop with %s", async (_what, questionCount, hasInput) => {
  let rounds = 0;
  const loop = workflow("loop", async (_: unknown, ctx) => {
    const round = await ctx.task("count", () => rounds++);
    ctx.progress(round);
    if (round === 12) return await ctx.waitForSignal("stop");
    for (let question = 0; question < questionCount; question++) ctx.interrupt(question);
    if (questionCount === 0) await pauseBriefly(ctx);
    return ctx.continueAsNew(hasInput ? round : undefined);
  });
  const { app, store } = await startApp({ loop });
  const run = await app.graphs.loop.submit("first", { user: "ann" });
  const answered = new Set<string>();
  for await (const { interrupts } of run.watch()) {
    const [next] = interrupts;
    if (next?.wait?.kind === "signal") break;
    if (next && !next.wait && !answered.has(next.id)) await run.answer(next.id, answered.add(next.id).size);
  }
  const query = { threadId: run.id, limit: 100 };
  await until(
    async () => {
      await new RunExpiry(store, { ttlMs: 1 }).sweep();
      return (await store.listRuns(query)).length <= 3;
    },
    { what: "the runs of past rounds to expire", timeoutMs: 5_000 },
  );
  expect((await store.list(query)).length).toBeLessThan(6);
  expect(await run.get()).toMatchObject({ progress: 12 });
  await run.signal("stop", "stopped");
  expect(await run.result()).toBe("stopped");
});

test.each([
  [500, []],
  [501, ["replay-many-waits"]],
])("a round of %i waits gives the warnings %j", async (count, warnings) => {
  const thread = new TestThread();
  await thread.run((ctx) => Promise.all(Array.from({ length: count }, () => ctx.sleep(1_000))));
  expect(thread.warnings).toEqual(warnings);
});

test("following a loop does not list its earlier rounds", async () => {
  const loop: Workflow<number, string> = workflow("loop", async (left: number, ctx): Promise<string> => {
    await pauseBriefly(ctx);
    await ctx.task("check", async () => (await app.graphs.loop.run("loop").get()).status);
    return left > 0 ? ctx.continueAsNew(left - 1) : "done";
  });
  const { app, store } = await startApp({ loop }, new SqliteSaver({ path: join(createProject({}), "runs.db") }));
  const listRuns = vi.spyOn(store, "listRuns");
  expect(await (await app.graphs.loop.submit(5, { runId: "loop" })).result()).toBe("done");
  expect(listRuns.mock.calls.filter(([{ threadId }]) => threadId)).toEqual([]);
});

test("a loop that wakes while its handle is being read is not listed either", async () => {
  const store = new SqliteSaver({ path: join(createProject({}), "runs.db") });
  const query = { threadId: "t", terms: [], limit: 1 };
  const checked = Promise.withResolvers<string>();
  const loop = workflow("loop", async (_: number, ctx): Promise<void> => {
    const beforeSleep = await ctx.task("index", () => store.searchIndex.threads(query));
    await pauseBriefly(ctx);
    await ctx.task("check", async () => {
      vi.spyOn(store.searchIndex, "threads").mockResolvedValueOnce(beforeSleep);
      checked.resolve((await app.graphs.loop.run("loop").get()).status);
    });
  });
  const { app } = await startApp({ loop }, store);
  const listRuns = vi.spyOn(store, "listRuns");
  const run = await app.graphs.loop.submit(0, { runId: "loop", threadId: "t" });
  expect(await checked.promise).toBeOneOf(["interrupted", "running"]);
  expect(listRuns.mock.calls.filter(([{ threadId }]) => threadId)).toEqual([]);
  await run.result();
});
