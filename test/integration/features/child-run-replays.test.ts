/** A parent runs again whenever it wakes. These are the programs whose results must not depend on that. */
import { expect, test } from "vitest";
import { install } from "../../../adapters/host/async-context.ts";
import {
  Annotation,
  Command,
  entrypoint,
  MemorySaver,
  type NodeRunContext,
  START,
  StateGraph,
} from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { isChildThread } from "../../../src/run/child-ids.ts";
import { checkCrashes, virtualPorts } from "../../../src/testing/mod.ts";

install();

const [minute, hour] = [60_000, 3_600_000];
const items = [0, 1, 2, 3];
const delay = (ctx: NodeRunContext, ms: number) => sleep(ctx.ports.timers, ms, ctx.signal);
const slow = entrypoint("slow", ({ n, ms }: { n: number; ms: number }, ctx) => delay(ctx, ms).then(() => n));
const retryPolicy = { maxAttempts: 3, logWarning: false };

function parentOf(body: (ctx: NodeRunContext) => unknown, options: object = {}) {
  const ports = virtualPorts();
  const graph = new StateGraph({ result: Annotation<unknown>() })
    .addNode("body", async (_, ctx) => ({ result: await body(ctx) }), options)
    .addEdge(START, "body")
    .compile({ name: "parent", checkpointer: new MemorySaver(), ports });
  return (input: object = {}) => ports.settle(graph.invoke(input, { threadId: "t" }));
}

/** Each returns `n` after `ms`. */
const stages = {
  child: (ctx, n, ms) => ctx.runChild(slow, { n, ms }),
  task: (ctx, n, ms) => ctx.task("stage", () => delay(ctx, ms).then(() => n)),
  subgraph: (ctx, n, ms) => ctx.invoke(slow, { n, ms }) as Promise<number>,
  failure: (ctx, n, ms) =>
    ctx
      .task("stage", () => delay(ctx, ms).then(() => Promise.reject(new Error(String(n)))))
      .catch(({ message }: Error) => Number(message)),
} satisfies Record<string, (ctx: NodeRunContext, n: number, ms: number) => Promise<number>>;

/** Runs the stages for each item. The items overtake each other at every stage. */
function pipelines(ctx: NodeRunContext, names: string, unitMs: number): Promise<number[]> {
  return Promise.all(
    items.map(async (item) => {
      let n = item * 100;
      for (const [index, name] of names.split(" ").entries())
        n = await stages[name as keyof typeof stages](ctx, n + 1, (1 + (((4 - item) * (index + 1)) % 5)) * unitMs);
      return n;
    }),
  );
}

test.each([
  "child task task child",
  "task task task child",
  "child task child task",
  "child subgraph task child",
  "subgraph subgraph child task",
  "child failure task child",
])("concurrent pipelines keep their own results: %s", async (names) => {
  for (const unitMs of [10, 3_000])
    expect(await parentOf((ctx) => pipelines(ctx, names, unitMs))()).toEqual({ result: [4, 104, 204, 304] });
});

test("pipelines keep their results after a crash at any write", async () => {
  const graph = entrypoint("parent", (_: unknown, ctx) =>
    Promise.all(
      [20, 10].map(async (ms) => stages.task(ctx, await stages.task(ctx, await stages.child(ctx, ms, 1), ms), 1)),
    ),
  );
  expect(await checkCrashes({ graph, input: {}, ports: virtualPorts })).toMatchObject({ values: [20, 10] });
});

test.each([
  { rival: "sleep", childMs: 5_000, winner: 1 },
  { rival: "sleep", childMs: 2 * minute, winner: 2 },
  { rival: "task", childMs: 5_000, winner: 1 },
  { rival: "task", childMs: 2 * minute, winner: 2 },
])("a race between a child of $childMs ms and a $rival keeps its winner", async ({ rival, childMs, winner }) => {
  const winners = new Set<number>();
  const { result } = await parentOf(async (ctx) => {
    const startMs = await ctx.task("start", () => ctx.ports.clock.wallMs());
    const other = rival === "sleep" ? ctx.sleep(minute).then(() => 2) : stages.task(ctx, 2, minute);
    winners.add(await Promise.race([other, stages.child(ctx, 1, childMs)]));
    const elapsedMs = await ctx.task("elapsed", () => ctx.ports.clock.wallMs() - startMs);
    await ctx.sleep(hour);
    return elapsedMs;
  })();
  expect([...winners]).toEqual([winner]);
  expect(result).toBeLessThan(Math.min(childMs, minute) + 10_000);
});

const relay = entrypoint("relay", (n: number, ctx) => stages.child(ctx, n, minute));

test.each<[string, (ctx: NodeRunContext) => Promise<unknown>]>([
  ["child", (ctx) => stages.child(ctx, 1, minute)],
  ["subgraph with a child", (ctx) => ctx.invoke(relay, 1)],
])("a task that awaits a %s from outside itself is suspended", async (_, start) => {
  let executions = 0;
  const invoke = parentOf((ctx) => {
    executions++;
    const pending = start(ctx);
    return ctx.task("use", async () => [await pending]);
  });
  expect(await invoke()).toEqual({ result: [1] });
  expect(executions).toBe(2);
});

test("tasks that wait for children keep the order of the tasks that follow them", async () => {
  const pipeline = async (ctx: NodeRunContext, n: number) =>
    stages.task(ctx, await ctx.task("call", () => stages.child(ctx, n, 4 ** (4 - n) * 1_000)), 1);
  expect(await parentOf((ctx) => Promise.all(items.map((n) => pipeline(ctx, n))))()).toEqual({ result: items });
});

function createFlaky(failures: number) {
  const calls: number[] = [];
  const graph = entrypoint("flaky", async (n: number, ctx) => {
    await delay(ctx, 100);
    calls.push(n);
    if (n > 0 && calls.filter((each) => each === n).length <= failures) throw new Error("down");
    return n;
  });
  return { calls, graph };
}

test("a node's retry policy runs only the failed children again", async () => {
  const { calls, graph } = createFlaky(2);
  const invoke = parentOf((ctx) => Promise.all([0, 1].map((n) => ctx.runChild(graph, n))), { retryPolicy });
  expect(await invoke()).toEqual({ result: [0, 1] });
  expect(calls.toSorted()).toEqual([0, 1, 1, 1]);
});

test("a task's retry policy limits the number of children across wakes", async () => {
  const { calls, graph } = createFlaky(9);
  const invoke = parentOf((ctx) => ctx.task({ name: "call", retry: retryPolicy }, () => ctx.runChild(graph, 1)));
  await expect(invoke()).rejects.toThrow("down");
  expect(calls).toEqual([1, 1, 1]);
});

test("a child's breakpoint becomes a question of its parent", async () => {
  const careful = new StateGraph({ n: Annotation<number>() })
    .addNode("set", () => ({ n: 1 }))
    .addEdge(START, "set")
    .compile({ name: "careful", checkpointer: new MemorySaver(), interruptBefore: ["set"] });
  const invoke = parentOf((ctx) => ctx.runChild(careful, {}));
  expect(await invoke()).toMatchObject({ __interrupt__: [{ value: { type: "breakpoint", graph: "careful" } }, {}] });
  expect(await invoke(new Command({ resume: true }))).toEqual({ result: { n: 1 } });
});

test("two graphs with one name are refused instead of being mixed up", async () => {
  const invoke = parentOf((ctx) =>
    Promise.all(
      items.map((n) =>
        ctx.runChild(
          entrypoint("inline", () => n),
          0,
        ),
      ),
    ),
  );
  await expect(invoke()).rejects.toThrow('two different graphs are named "inline"');
});

test("an application's thread is not mistaken for a child's", () => {
  expect(["bo~c0123456789ab-1", "bo~conversations-1"].map(isChildThread)).toEqual([true, false]);
});
