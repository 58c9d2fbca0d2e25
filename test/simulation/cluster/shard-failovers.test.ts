/** A Redis Cluster failover takes back only some of a parent, its children and the documents that connect them. */
import { describe, expect, test } from "vitest";
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import { Annotation, type ChildHandle, entrypoint, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { threadState } from "../../../src/server/runs-service/response-views.ts";
import { generator, isLong } from "../../support/seed.ts";
import { ChaoticCluster } from "./chaotic-cluster.ts";
import { Simulator } from "./simulated-cluster.ts";
import { documentsTag, snapshotShard } from "./store-failovers.ts";

const echo = entrypoint("echo", async (text: string, ctx) => {
  const result = text === "signal" ? await ctx.waitForSignal("text") : text;
  await ctx.sleep(2_000);
  return result;
});

const lateListener = entrypoint("late-listener", async (_: unknown, ctx) => {
  await ctx.sleep(80_000);
  return await ctx.waitForSignal("text");
});
const lateSender = entrypoint("late-signals", async (_: unknown, ctx) => {
  const handle = await ctx.startChild(lateListener, null);
  await ctx.sleep(2_000);
  await ctx.signalChild(handle, "text", "sent");
  return (await ctx.waitForChild(handle)) === "sent";
});

const starter = new StateGraph({ handle: Annotation<ChildHandle<unknown>>(), result: Annotation<unknown>() })
  .addNode("before", (_, ctx) => ctx.sleep(2_000).then(() => ({})))
  .addNode("start", async (_, ctx) => ({ handle: await ctx.startChild(echo, "first") }))
  .addNode("after", async ({ handle }, ctx) => {
    await ctx.sleep(2_000);
    await ctx.startChild(echo, "second");
    return { result: await ctx.waitForChild(handle) };
  })
  .addEdge(START, "before")
  .addEdge("before", "start")
  .addEdge("start", "after")
  .compile({ name: "handles-in-state" });

const listener = new StateGraph({ first: Annotation<unknown>(), second: Annotation<unknown>() })
  .addNode("a", async (_, ctx) => ({ first: await ctx.waitForSignal("text") }))
  .addNode("b", async (_, ctx) => ({ second: await ctx.waitForSignal("text") }))
  .addEdge(START, "a")
  .addEdge("a", "b")
  .compile({ name: "listener" });

/** Each entrypoint returns whether it got what it gave. */
const parents = [
  starter,
  entrypoint("handles-in-a-subgraph", async (_: unknown, ctx) => (await starter.invoke({}, ctx)).result === "first"),
  entrypoint("signals-in-a-task", async (_: unknown, ctx) => {
    const handle = await ctx.startChild(echo, "signal");
    await ctx.sleep(2_000);
    await ctx.task("send", () => ctx.signalChild(handle, "text", "sent"));
    await ctx.sleep(2_000);
    return (await ctx.waitForChild(handle)) === "sent";
  }),
  entrypoint("handles", async (_: unknown, ctx) => {
    await ctx.sleep(2_000);
    const first = await ctx.task("start", () => ctx.startChild(echo, "first"));
    await ctx.sleep(2_000);
    await ctx.startChild(echo, "second");
    return (await ctx.waitForChild(first)) === "first";
  }),
  entrypoint("inputs", async (_: unknown, ctx) => {
    await ctx.sleep(2_000);
    const text = await ctx.task("draw", () => ctx.ports.ids.next());
    return (await ctx.runChild(echo, text)) === text;
  }),
  new StateGraph({ text: Annotation<string>(), result: Annotation<string>() })
    .addNode("draw", (_, ctx) => ctx.sleep(2_000).then(() => ({ text: ctx.ports.ids.next() })))
    .addNode("echo", async ({ text }, ctx) => ({
      result: (await ctx.runChild(echo, text)) === text ? "first" : "other",
    }))
    .addEdge(START, "draw")
    .addEdge("draw", "echo")
    .compile({ name: "inputs-in-state" }),
  entrypoint("signals", async (_: unknown, ctx) => {
    const handle = await ctx.startChild(echo, "signal");
    await ctx.sleep(2_000);
    await ctx.signalChild(handle, "text", "sent");
    return (await ctx.waitForChild(handle)) === "sent";
  }),
];

/** Stores one of two handles in a task's result. `delaysMs` are the latencies of the plain I/O before each start. */
function createHandlePasser(delaysMs: number[]) {
  return entrypoint("passes-a-handle", async (_: unknown, ctx) => {
    await ctx.sleep(2_000);
    const start = async (text: string) => {
      await sleep(ctx.ports.timers, delaysMs.shift() ?? 1);
      return await ctx.startChild(echo, text);
    };
    const [first] = await Promise.all([start("first"), start("second")]);
    const passed = await ctx.task("pass", () => first);
    await ctx.sleep(2_000);
    return (await ctx.waitForChild(passed)) === "first";
  });
}

/** Returns the parent's result, whether its error names the cause, or the status in which it hangs. */
async function runWithFailover(plan: Plan, shard: string, lagsAfterMs: number, lagMs = 2_000): Promise<unknown> {
  const sim = new Simulator(generator(1));
  const cluster = new ChaoticCluster(sim, {
    graphs: [echo.plan, lateListener.plan, plan],
  });
  const { store, checker } = cluster.world;
  const saver = new MemorySaver({ store });
  checker.onStoreCall = () => {};
  cluster.startAll();
  // That parent takes its latencies from a list, which the check's replays would use up.
  if (plan.name !== "passes-a-handle") cluster.checkAtRandomMoments(lagsAfterMs);
  void cluster.call((api) => api.submit({ graph: plan.name, runId: "parent", input: {}, maxAttempts: 100 }));
  await sim.run(() => store.runs.has("parent"), 10_000);
  await sim.run(() => false, lagsAfterMs);
  const partOf = (tag: string) => (tag === documentsTag ? "documents" : tag === "parent" ? tag : "children");
  const promote = snapshotShard(store, (tag) => shard.includes(partOf(tag)));
  await sim.run(() => false, lagMs);
  promote();
  for (;;) {
    await sim.run(() => false, 5_000);
    const { status, outcome } = (await saver.getRun("parent"))!.state;
    if (status === "succeeded") return threadState((await saver.get("parent", ""))!, false).values;
    if (outcome?.error) return /failover|in another order/.test(outcome.error.message) ? "explained" : outcome.error;
    if (sim.nowMs > 150_000) return status;
  }
}

test("a parent that has stored that it sent a lost signal fails", async () => {
  expect(await runWithFailover(lateSender.plan, "children and documents", 1_500, 70_000)).toBe("explained");
});

test.each([
  ["the same order", [1, 200, 1, 200]],
  ["another order", [1, 200, 200, 1]],
])(
  "a parent that has stored the handles of lost children fails if they start again in %s",
  async (_title, delaysMs) => {
    const { plan } = createHandlePasser([...delaysMs]);
    expect(await runWithFailover(plan, "children and documents", 1_500)).toBe("explained");
  },
);

test("a signal counts once if the documents go back", async () => {
  const sim = new Simulator(generator(1));
  const cluster = new ChaoticCluster(sim, { graphs: [listener.plan] });
  const { store, checker } = cluster.world;
  checker.onStoreCall = () => {};
  cluster.startAll();
  const call = async (request: Parameters<typeof cluster.call>[0]) => {
    void cluster.call(request);
    await sim.run(() => false, 5_000);
  };
  const send = (payload: string) =>
    call((api) => api.signal({ threadId: "t", name: "text", payload, idempotencyKey: payload }));
  const promote = snapshotShard(store, (tag) => tag === documentsTag);
  await call((api) => api.submit({ graph: "listener", threadId: "t", runId: "r", input: {} }));
  await send("one");
  promote();

  await send("one");
  await send("two");

  const { values } = threadState((await new MemorySaver({ store }).get("t", ""))!, false);
  expect(values).toEqual({ first: "one", second: "two" });
});

const shards = [
  "parent",
  "children",
  "documents",
  "parent and children",
  "parent and documents",
  "children and documents",
];

describe.each(parents.map(({ plan }, index) => [plan.name, plan, index] as const))(
  "a parent that passes %s",
  (_name, plan, index) => {
    // The first three parents differ only in what happens when the child log goes back.
    test.each(isLong || index >= 3 ? shards : ["children and documents"])(
      "gets the right result or an error if the shard of the %s goes back",
      async (shard) => {
        for (const lagsAfterMs of isLong ? [0, 500, 1_500, 2_500, 3_500, 4_500] : [1_500])
          expect(await runWithFailover(plan, shard, lagsAfterMs), `after ${lagsAfterMs} ms`).toBeOneOf([
            true,
            expect.objectContaining({ result: "first" }),
            "explained",
          ]);
      },
    );
  },
);
