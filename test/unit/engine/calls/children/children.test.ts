import { expect, test } from "vitest";
import { entrypoint, workflow } from "../../../../../src/mod.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { type Program, retryPolicy, TestThread } from "../../replay/test-thread.ts";

function createChild(thread: TestThread) {
  const child = workflow("ship", async ({ item, ms = 1 }: { item: string; ms?: number }, ctx) => {
    await ctx.task("pack", thread.act, `pack ${item}`, ms);
    return await ctx.task("send", item === "flaky" ? thread.actFlakily : thread.act, item);
  });
  thread.children = { child };
  return child;
}

test("a parent that waits for long pauses, and gets its children's results in the order in which they ended", async () => {
  const thread = new TestThread();
  const child = createChild(thread);
  const graph = await thread.deploy((ctx) => {
    thread.effects.push("parent");
    return Promise.race([
      ctx.runChild(child, { item: "a", ms: 20_005 }),
      ctx.runChild(child, { item: "b", ms: 20_000 }),
    ]);
  });
  expect(await thread.ports.settle(graph.invoke(1, { threadId: "t" }))).toBe("b");
  expect(thread.effects.filter((effect) => effect === "parent").length).toBeGreaterThan(1);
});

test.each([true, false])("a retry continues the failed child (stored: %s)", async (isStored) => {
  const thread = new TestThread();
  const child = createChild(thread);
  const program: Program = (ctx) => ctx.runChild(child, { item: "flaky" });
  const graph = isStored
    ? await thread.deploy(program, { retryPolicy })
    : thread.graph(program, { retryPolicy, checkpointer: false });
  expect(await thread.ports.settle(graph.invoke(1, isStored ? thread.config : {}))).toBe("flaky");
  expect(thread.effects).toEqual(["pack flaky", "flaky", "flaky"]);
});

test("a deploy that adds a task and changes a running child's input keeps that child", async () => {
  const thread = new TestThread();
  const child = workflow("review", async (item: string, ctx) => [
    await ctx.task("read", thread.act, item),
    ctx.interrupt("ok?"),
  ]);
  thread.children = { child };
  const release =
    (...tasks: string[]): Program =>
    async (ctx) => {
      for (const name of tasks) await ctx.task(name, () => name);
      return await ctx.runChild(child, tasks.join());
    };
  await thread.run(release("draft"));
  expect(await thread.answer(release("draft", "check"))).toEqual(["draft", true]);
  expect(thread.effects).toEqual(["draft"]);
});

test("a task's retry continues the failed child of a constant id, although it passes a later time", async () => {
  const thread = new TestThread();
  const child = createChild(thread);
  const program: Program = async (ctx) => {
    await ctx.task("check", () => true);
    const ship = () =>
      ctx.runChild(child, { item: "flaky", atMs: ctx.ports.clock.wallMs() } as { item: string }, { id: "once" });
    return await ctx.task({ name: "ship", retryPolicy }, ship);
  };
  const graph = await thread.deploy(program);
  expect(await thread.ports.settle(graph.invoke(1, { threadId: "t" }))).toBe("flaky");
  expect(thread.effects).toEqual(["pack flaky", "flaky", "flaky"]);
});

test("a caught failure of a child stays", async () => {
  const thread = new TestThread();
  const child = createChild(thread);
  const program: Program = async (ctx) => [
    await ctx.runChild(child, { item: "flaky" }).catch(({ details }) => typeof details.childRunId),
    ctx.interrupt("ok?"),
  ];
  await thread.run(program);
  expect(await thread.answer(program)).toEqual(["string", true]);
  expect(thread.effects).toEqual(["pack flaky", "flaky"]);
});

test("continuing a failed parent continues the child that it had started", async () => {
  const thread = new TestThread();
  const child = createChild(thread);
  const graph = await thread.deploy(async (ctx) => {
    const handle = await ctx.startChild(child, { item: "a", ms: 1_000 });
    await ctx.task("mail", thread.actFlakily, "mail");
    return await ctx.waitForChild(handle);
  });
  await expect(thread.ports.settle(graph.invoke(1, { threadId: "t" }))).rejects.toEqual(errorWith("NodeFailed"));
  await thread.ports.advance(500);
  expect(await thread.ports.settle(graph.invoke(null, { threadId: "t" }))).toBe("a");
});

test("each signal reaches a child once, and a cancellation ends it", async () => {
  const thread = new TestThread();
  const listener = workflow("listen", async (_: unknown, ctx) => [
    await ctx.waitForSignal("go"),
    await ctx.waitForSignal("go"),
  ]);
  thread.children = { listener };
  const graph = await thread.deploy(async (ctx) => {
    const [first, second] = await Promise.all([ctx.startChild(listener, 1), ctx.startChild(listener, 1)]);
    await ctx.signalChild(first, "go", "one");
    await ctx.sleep(1_000);
    await Promise.all([ctx.signalChild(first, "go", "two", { id: "last" }), ctx.cancelChild(second)]);
    return [await ctx.waitForChild(first, { id: "a" }), await ctx.waitForChild(second).catch(({ code }) => code)];
  });
  expect(await thread.ports.settle(graph.invoke(1, { threadId: "t" }))).toEqual([["one", "two"], "Cancelled"]);
});

test("a child that is started but not awaited is stored before the parent ends", async () => {
  const thread = new TestThread();
  const child = createChild(thread);
  const graph = await thread.deploy((ctx) => void ctx.startChild(child, { item: "a" }));
  await thread.ports.settle(graph.invoke(1, thread.config));
  await thread.ports.advance(1_000);
  expect(thread.effects).toEqual(["pack a", "a"]);
});

test("a child's question fails a parent without a store", async () => {
  const thread = new TestThread();
  const child = workflow("review", (_: unknown, ctx) => ctx.interrupt("ok?"));
  const graph = thread.graph((ctx) => ctx.runChild(child, 1), { checkpointer: false });
  await expect(thread.ports.settle(graph.invoke(1))).rejects.toThrow("cannot be resumed");
});

test("a graph waits for the child of its subgraph", async () => {
  const thread = new TestThread();
  const child = createChild(thread);
  const inner = entrypoint("inner", (_: unknown, ctx) => ctx.runChild(child, { item: "a", ms: 20_000 }));
  const graph = await thread.deploy((ctx) => ctx.invoke(inner, 1));
  expect(await thread.ports.settle(graph.invoke(1, { threadId: "t" }))).toBe("a");
  expect(thread.effects).toEqual(["pack a", "a"]);
});

test("a timeout does not cover the wait for a child, but what follows it", async () => {
  const thread = new TestThread();
  const child = createChild(thread);
  const run = (afterMs: number) =>
    thread.run(
      async (ctx) => {
        await ctx.task({ name: "outer", timeout: 100 }, () => ctx.runChild(child, { item: "a", ms: 1_000 }));
        return await thread.act("after", afterMs);
      },
      1,
      { timeout: 100 },
    );
  expect(await run(50)).toBe("after");
  await expect(run(500)).rejects.toEqual(errorWith("Timeout"));
});
