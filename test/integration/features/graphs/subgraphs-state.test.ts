/** Subgraph interrupts, state inspection and checkpointer modes. */
import { describe, expect, it } from "vitest";
import {
  AgentmaticError,
  Annotation,
  Command,
  END,
  MemorySaver,
  type NodeContext,
  Send,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { collect, listChannel, recordingSaver, thread } from "../helpers.ts";

const resume = (answer: unknown) => new Command({ resume: answer });

/** Builds a sequence of nodes that each log their name. */
function sequence(...names: string[]) {
  return new StateGraph({ log: listChannel() })
    .addSequence(names.map((name) => [name, () => ({ log: [name] })] as const))
    .addEdge(START, names[0]!);
}

describe("interrupts", () => {
  /** The interrupt is two levels deep: `top` has `middle` as a node, and `middle` invokes `bottom`. */
  function nested() {
    const ran: string[] = [];
    const bottom = new StateGraph({ log: listChannel() })
      .addNode("work", () => {
        ran.push("bottom.work");
        return { log: ["worked"] };
      })
      .addNode("ask", (_state, ctx) => ({ log: [`answer ${ctx.interrupt<string>("sure?")}`] }))
      .addEdge(START, "work")
      .addEdge("work", "ask")
      .compile({ name: "bottom" });
    const middle = new StateGraph({ log: listChannel() })
      .addNode("prepare", () => {
        ran.push("middle.prepare");
      })
      .addNode("call", async (_state, ctx) => (await ctx.invoke(bottom, { log: [] })) as { log: string[] })
      .addEdge(START, "prepare")
      .addEdge("prepare", "call")
      .compile({ name: "middle" });
    const saver = new MemorySaver();
    const graph = new StateGraph({ log: Annotation<string[]>() })
      .addNode("middle", middle)
      .addEdge(START, "middle")
      .compile({ name: "top", checkpointer: saver });
    return { graph, saver, ran };
  }

  it("pauses and resumes two levels deep without repeating finished steps", async () => {
    const { graph, ran } = nested();
    const { __interrupt__: open } = await graph.invoke({ log: ["in"] }, thread);
    expect(open).toEqual([{ id: expect.any(String), value: "sure?" }]);
    const end = await graph.invoke(resume("yes"), thread);
    expect(end.log).toEqual(["in", "worked", "answer yes"]);
    expect(ran).toEqual(["middle.prepare", "bottom.work"]);
  });

  it("reads a subgraph's state with the parent's or by namespace", async () => {
    const { graph } = nested();
    await graph.invoke({ log: ["in"] }, thread);
    const top = await graph.getState(thread);
    const subgraphConfig = top?.tasks[0]?.state as { configurable: { thread_id: string; checkpoint_ns: string } };
    expect(subgraphConfig.configurable).toMatchObject({
      thread_id: "t",
      checkpoint_ns: expect.stringMatching(/^middle:/),
    });
    const inner = await graph.getState(subgraphConfig);
    expect(inner).toMatchObject({ values: { log: ["in"] }, next: ["call"], interrupts: [{ value: "sure?" }] });
    const deep = await graph.getState(thread, { subgraphs: true });
    expect(deep?.tasks[0]?.state).toMatchObject({ next: ["call"] });
    const history = await collect(graph.getStateHistory(subgraphConfig));
    expect(history.map(({ next }) => next)).toEqual([["call"], ["prepare"]]);
  });

  it("rejects an unknown namespace", async () => {
    const { graph } = nested();
    await graph.invoke({ log: [] }, thread);
    const subgraphConfig = { configurable: { thread_id: "t", checkpoint_ns: "nowhere:1" } };
    await expect(graph.getState(subgraphConfig)).rejects.toMatchObject({ message: mentioning("checkpoint_ns", "top") });
  });

  it("returns the interrupts of parallel subgraph calls together and resumes them by ID", async () => {
    const ran: string[] = [];
    const ask = new StateGraph({ item: Annotation<string>(), answer: Annotation<string>() })
      .addNode("read", ({ item }) => {
        ran.push(item);
      })
      .addNode("ask", ({ item }, ctx) => ({ answer: `${item} ${ctx.interrupt<string>(item)}` }))
      .addEdge(START, "read")
      .addEdge("read", "ask")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("both", async (_state, ctx) => {
        const ends = await Promise.all(["x", "y"].map((item) => ask.invoke({ item }, ctx)));
        return { log: ends.map(({ answer }) => answer) };
      })
      .addEdge(START, "both")
      .compile({ checkpointer: new MemorySaver() });
    const { __interrupt__: open = [] } = await graph.invoke({}, thread);
    expect(open.map(({ value }) => value).sort()).toEqual(["x", "y"]);
    const answers = Object.fromEntries(open.map(({ id, value }) => [id, `${value}!`]));
    expect((await graph.invoke(resume(answers), thread)).log).toEqual(["x x!", "y y!"]);
    expect(ran.sort()).toEqual(["x", "y"]);
  });

  it("pauses the whole run at a subgraph's breakpoint and resumes with null", async () => {
    const inner = sequence("a", "b").compile({ interruptBefore: ["b"] });
    const graph = new StateGraph({ log: Annotation<string[]>() })
      .addNode("inner", inner)
      .addEdge(START, "inner")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({ log: [] }, thread);
    expect(await graph.getState(thread, { subgraphs: true })).toMatchObject({
      next: ["inner"],
      tasks: [{ state: { next: ["b"], values: { log: ["a"] } } }],
    });
    expect((await graph.invoke(null, thread)).log).toEqual(["a", "b"]);
  });
});

describe("checkpointer", () => {
  const counter = (checkpointer?: boolean) =>
    new StateGraph({ seen: Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 }) })
      .addNode("count", () => ({ seen: 1 }))
      .addEdge(START, "count")
      .compile({ name: "counter", ...(checkpointer === undefined ? {} : { checkpointer }) });
  const parentOf = (inner: ReturnType<typeof counter>, saver = new MemorySaver()) =>
    new StateGraph({ seen: Annotation<number>() })
      .addNode("call", async (_state, ctx) => (await ctx.invoke(inner, {})) as { seen: number })
      .addEdge(START, "call")
      .compile({ checkpointer: saver });
  const invokeTwice = async (graph: ReturnType<typeof parentOf>) => {
    const first = await graph.invoke({}, thread);
    return [first.seen, (await graph.invoke({}, thread)).seen];
  };

  it("default: each call starts with fresh state", async () => {
    expect(await invokeTwice(parentOf(counter()))).toEqual([1, 1]);
  });

  it("true: keeps state across calls, per thread", async () => {
    const graph = parentOf(counter(true));
    expect(await invokeTwice(graph)).toEqual([1, 2]);
    expect(await graph.invoke({}, { threadId: "other" })).toEqual({ seen: 1 });
  });

  it("true: rejects parallel calls from one node, which would lose writes", async () => {
    const inner = counter(true);
    const graph = new StateGraph({ seen: Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 }) })
      .addNode("call", async (_item: unknown, ctx) => ({
        seen: ((await ctx.invoke(inner, {})) as { seen: number }).seen,
      }))
      .addConditionalEdges(START, () => [new Send("call", 1), new Send("call", 2)], ["call"])
      .compile({ name: "outer", checkpointer: new MemorySaver() });
    const thrown = await graph.invoke({}, thread).catch((error: unknown) => error);
    expect(thrown).toMatchObject({
      code: "FailedPrecondition",
      message: expect.stringContaining("checkpointer: true"),
    });
    // The first call has finished, so resuming runs only the rejected one.
    expect(await graph.invoke(null, thread)).toEqual({ seen: 3 });
  });

  it.each(["sync", "async", "exit"] as const)(
    "true: keeps state within and across runs with %s durability",
    async (durability) => {
      // Delays commits, to catch a subgraph that reads its state before that state is stored.
      const slow = new Proxy(new MemorySaver(), {
        get(target, key) {
          const value = Reflect.get(target, key, target) as unknown;
          if (typeof value !== "function") return value;
          return async (...args: unknown[]) => {
            if (key === "commit") await new Promise((resolve) => setImmediate(resolve));
            return (await value.apply(target, args)) as unknown;
          };
        },
      });
      const inner = counter(true);
      const graph = new StateGraph({ seen: Annotation<number>() })
        .addNode("call", async (_state, ctx) => (await ctx.invoke(inner, {})) as { seen: number })
        .addEdge(START, "call")
        .addConditionalEdges("call", ({ seen }) => (seen % 3 === 0 ? END : "call"), ["call", END])
        .compile({ checkpointer: slow });
      const config = { ...thread, durability, maxSteps: 10 };
      expect((await graph.invoke({}, config)).seen).toBe(3);
      expect((await graph.invoke({}, config)).seen).toBe(6);
    },
  );

  it("with exit durability, a failed commit leaves no partial subgraph state", async () => {
    const saver = new MemorySaver();
    let failNextCommit = true;
    const failingSaver = new Proxy(saver, {
      get(target, key) {
        const value = Reflect.get(target, key, target) as unknown;
        if (typeof value !== "function") return value;
        return (...args: unknown[]) => {
          if (key !== "commit" || !failNextCommit) return value.apply(target, args) as unknown;
          failNextCommit = false;
          return Promise.reject(new AgentmaticError("DataLoss", "the disk is full"));
        };
      },
    });
    const graph = parentOf(counter(true), failingSaver);
    await expect(graph.invoke({}, { ...thread, durability: "exit" })).rejects.toThrow("the disk is full");
    expect(await graph.invoke({}, { ...thread, durability: "exit" })).toEqual({ seen: 1 });
    expect(await graph.invoke({}, thread)).toEqual({ seen: 2 });
  });

  it("with exit durability, stores nothing for a subgraph that ends with Command.PARENT", async () => {
    const saver = new MemorySaver();
    const inner = new StateGraph({ n: Annotation<number>() })
      .addNode(
        "hand",
        ({ n }) => new Command({ graph: Command.PARENT, update: { n: n + 1 }, goto: n < 9 ? "inner" : END }),
      )
      .addEdge(START, "hand")
      .compile();
    const graph = new StateGraph({ n: Annotation<number>() })
      .addNode("inner", inner, { ends: ["inner", END] })
      .addEdge(START, "inner")
      .compile({ checkpointer: saver });
    expect(await graph.invoke({ n: 0 }, { ...thread, durability: "exit" })).toEqual({ n: 10 });
    expect((await saver.head("t"))?.seq).toBe(1);
  });

  it("false: stores nothing and restarts after an interrupt", async () => {
    const ran: string[] = [];
    const make = (checkpointer?: boolean) =>
      new StateGraph({ note: Annotation<string>() })
        .addNode("work", (_state: unknown, ctx: NodeContext) => {
          ran.push(ctx.idempotencyKey);
          return { note: "stays inside" };
        })
        .addNode("ask", (_state: unknown, ctx: NodeContext) => ({ note: `answer ${ctx.interrupt<string>("?")}` }))
        .addEdge(START, "work")
        .addEdge("work", "ask")
        .compile(checkpointer === undefined ? {} : { checkpointer });
    const { saver, recordedText } = recordingSaver();
    const graph = new StateGraph({ note: Annotation<string>() })
      .addNode("inner", make(false))
      .addEdge(START, "inner")
      .compile({ checkpointer: saver });
    await graph.invoke({}, thread);
    expect(recordedText()).not.toContain("stays inside");
    expect(await graph.invoke(resume("yes"), thread)).toEqual({ note: "answer yes" });
    // The repeated step keeps its idempotency key, so its side effect can be deduplicated.
    expect(ran).toHaveLength(2);
    expect(ran[0]).toBe(ran[1]);
  });
});
