/** Reading, editing, forking, replaying and branching threads, on every store. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import {
  Annotation,
  Command,
  END,
  MemorySaver,
  type NodeContext,
  Overwrite,
  type Saver,
  Send,
  START,
  StateGraph,
  type StateSnapshot,
} from "../../../../src/mod.ts";
import { errorWith, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { createDatabase } from "../../../support/postgres.ts";

const list = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = [];
  for await (const item of items) found.push(item);
  return found;
}

const folder = await mkdtemp(join(tmpdir(), "agentmatic-travel-"));
const stores: Record<string, () => Promise<Saver>> = {
  memory: async () => new MemorySaver(),
  sqlite: async () => new SqliteSaver({ path: join(folder, "store.db") }),
  postgres: async () => PostgresSaver.fromUrl(await createDatabase()),
};

afterAll(() => rm(folder, { recursive: true, force: true }));

describe.each(["memory", "sqlite", "postgres"])("%s", (kind) => {
  let saver: Saver;
  let threads = 0;
  const thread = () => ({ threadId: `t${threads++}` });

  beforeAll(async () => {
    saver = await stores[kind]!();
    await saver.setup();
  });
  afterAll(async () => {
    await saver.close();
  });

  /** Builds a → b → c and records each node start with its idempotency key. */
  function buildChain() {
    const starts: [node: string, key: string][] = [];
    const node = (name: string) => (_state: unknown, ctx: NodeContext) => {
      starts.push([name, ctx.idempotencyKey]);
      return { log: [name], last: name };
    };
    const graph = new StateGraph({ log: list(), last: Annotation<string> })
      .addNode("a", node("a"))
      .addNode("b", node("b"))
      .addNode("c", node("c"))
      .addEdge(START, "a")
      .addEdge("a", "b")
      .addEdge("b", "c")
      .addEdge("c", END)
      .compile({ name: "abc", checkpointer: saver });
    return { graph, starts, names: () => starts.map(([name]) => name) };
  }

  test("lists history newest first, with filter, limit and before", async () => {
    const { graph } = buildChain();
    const config = thread();
    expect(await graph.getState(config)).toBeUndefined();
    await graph.invoke({}, { ...config, runId: `${config.threadId}-1` });
    await graph.invoke({ last: "again" }, { ...config, runId: `${config.threadId}-2` });
    const history = await collect(graph.getStateHistory(config));
    expect(history.map(({ step, source, next }) => [step, source, next.join()])).toEqual([
      [7, "loop", ""],
      [6, "loop", "c"],
      [5, "loop", "b"],
      [4, "input", "a"],
      [3, "loop", ""],
      [2, "loop", "c"],
      [1, "loop", "b"],
      [0, "input", "a"],
    ]);
    for (const [index, snapshot] of history.entries()) {
      expect(snapshot.parentConfig).toEqual(history[index + 1]?.config);
      expect(await graph.getState(snapshot.config)).toEqual(snapshot);
      expect(Date.parse(snapshot.createdAt!)).toBeGreaterThan(Date.parse("2024-01-01"));
    }
    const steps = async (options: object) =>
      (await collect(graph.getStateHistory(config, options))).map(({ step }) => step);
    expect(await steps({ limit: 2 })).toEqual([7, 6]);
    expect(await steps({ before: history[4]!.config })).toEqual([2, 1, 0]);
    expect(await steps({ before: history[4]!.checkpointId, limit: 1 })).toEqual([2]);
    expect(await steps({ filter: { source: "input" } })).toEqual([4, 0]);
    expect(await steps({ filter: { source: "input" }, limit: 1 })).toEqual([4]);
    expect(await steps({ filter: { run_id: `${config.threadId}-1`, step: 2 } })).toEqual([2]);
    expect(await steps({ filter: { run_id: "unknown" } })).toEqual([]);
    expect(await steps({ before: { configurable: { checkpoint_id: "unknown" } } })).toEqual([]);
    await expect(steps({ limit: 0 })).rejects.toThrow(invalidField("limit"));
    expect(await graph.getState({ ...config, checkpointId: "unknown" })).toBeUndefined();
    await expect(graph.getState({})).rejects.toMatchObject(invalidField("threadId"));
  });

  test("reads a history that spans several pages", async () => {
    const graph = new StateGraph({ n: Annotation<number> })
      .addNode("count", ({ n }) => ({ n: n + 1 }))
      .addEdge(START, "count")
      .addConditionalEdges("count", ({ n }) => (n < 230 ? "count" : END))
      .compile({ checkpointer: saver, maxSteps: 1_000 });
    const config = thread();
    await graph.invoke({ n: 0 }, config);
    const read = (await collect(graph.getStateHistory(config))).map(({ values }) => values.n);
    expect(read).toEqual(Array.from({ length: 231 }, (_, index) => 230 - index));
    expect(await collect(graph.getStateHistory(config, { filter: { step: 3 } }))).toHaveLength(1);
  });

  test("replays from a checkpoint with new idempotency keys and keeps the original history", async () => {
    const { graph, starts, names } = buildChain();
    const config = thread();
    await graph.invoke({}, config);
    const history = await collect(graph.getStateHistory(config));
    const afterA = history.find(({ next }) => next[0] === "b")!;
    starts.length = 0;
    expect(await graph.invoke(null, { ...config, checkpointId: afterA.checkpointId })).toMatchObject({
      log: ["a", "b", "c"],
    });
    expect(names()).toEqual(["b", "c"]);
    const before = history.map(({ checkpointId }) => checkpointId);
    const now = await collect(graph.getStateHistory(config));
    expect(now.map(({ checkpointId }) => checkpointId).slice(-before.length)).toEqual(before);
    expect(now.slice(0, -before.length).map(({ source }) => source)).toEqual(["loop", "loop", "fork"]);
    expect(now[2]!.parentId).toBe(afterA.checkpointId);
    const first = [...starts];
    starts.length = 0;
    await graph.invoke(null, afterA.config);
    expect(names()).toEqual(["b", "c"]);
    expect(new Set([...first, ...starts].map(([, key]) => key)).size).toBe(4);
    // Replaying from the final checkpoint runs nothing.
    starts.length = 0;
    expect((await graph.invoke(null, { ...config, checkpointId: history[0]!.checkpointId })).log).toEqual([
      "a",
      "b",
      "c",
    ]);
    expect(names()).toEqual([]);
    await expect(graph.invoke(null, { ...config, checkpointId: "unknown" })).rejects.toMatchObject({
      code: "NotFound",
    });
  });

  test("rejects resuming a thread that has no checkpoint", async () => {
    const { graph, names } = buildChain();
    const config = thread();
    const noCheckpoint = { code: "FailedPrecondition", message: mentioning("input") };
    for (const input of [null, new Command({ resume: "yes" }), new Command({ resume: "yes", goto: "b" })]) {
      await expect(graph.invoke(input, config)).rejects.toMatchObject(noCheckpoint);
    }
    expect(names()).toEqual([]);
    expect((await graph.invoke({}, config)).log).toEqual(["a", "b", "c"]);
  });

  test("starts a thread from a Command, using update as the input and goto instead of START's edges", async () => {
    const { graph, names } = buildChain();
    const [config, other, third] = [thread(), thread(), thread()];
    const initial = new Command({ update: { log: ["in"] }, goto: "b" });
    expect(await graph.invoke(initial, config)).toEqual({ log: ["in", "b", "c"], last: "c" });
    const sources = (await collect(graph.getStateHistory(config))).map(({ source, next }) => [source, ...next]);
    expect(sources).toEqual([["loop"], ["loop", "c"], ["input", "b"]]);
    expect((await graph.invoke(new Command({ goto: new Send("c", {}) }), other)).log).toEqual(["c"]);
    expect(names()).toEqual(["b", "c", "c"]);
    expect(await graph.invoke(new Command({ update: { log: ["alone"] } }), third)).toEqual({ log: ["alone"] });
  });

  test("runs a deferred node once and last when a caller's Command targets it", async () => {
    const graph = new StateGraph({ log: list() })
      .addNode("long", () => ({ log: ["long"] }))
      .addNode("longer", () => ({ log: ["longer"] }))
      .addNode("sum", ({ log }) => ({ log: [`sum of ${log.length}`] }), { defer: true })
      .addEdge(START, "long")
      .addEdge("long", "longer")
      .addEdge("longer", "sum")
      .compile({ checkpointer: saver });
    const config = thread();
    await graph.invoke({}, { ...config, interruptBefore: ["long"] });
    const goto = new Command({ goto: "sum" });
    expect((await graph.invoke(goto, config)).log).toEqual(["long", "longer", "sum of 2"]);
    expect((await graph.invoke(goto, config)).log).toEqual(["long", "longer", "sum of 2", "sum of 3"]);
    expect((await graph.invoke(goto, thread())).log).toEqual(["sum of 0"]);
  });

  test("applies new input on top of an earlier checkpoint", async () => {
    const { graph } = buildChain();
    const config = thread();
    await graph.invoke({}, config);
    const [, , afterA] = await collect(graph.getStateHistory(config));
    const result = await graph.invoke({ log: ["new"] }, { ...config, checkpointId: afterA!.checkpointId });
    expect(result.log).toEqual(["a", "new", "a", "b", "c"]);
  });

  test("updateState applies reducers and edges as if the given node had run", async () => {
    const { graph, starts, names } = buildChain();
    const config = thread();
    await graph.invoke({}, { ...config, interruptBefore: ["c"] });
    const edited = await graph.updateState(config, { log: ["by hand"], last: "hand" }, "a");
    const state = (await graph.getState(edited))!;
    expect(state).toMatchObject({
      values: { log: ["a", "b", "by hand"], last: "hand" },
      next: ["b"],
      source: "update",
    });
    expect(await graph.getState(config)).toEqual(state);
    starts.length = 0;
    expect((await graph.invoke(null, config)).log).toEqual(["a", "b", "by hand", "b", "c"]);
    expect(names()).toEqual(["b", "c"]);
  });

  test("updateState defaults to the last writer, and requires asNode if that is ambiguous", async () => {
    const { graph } = buildChain();
    const config = thread();
    await graph.invoke({}, { ...config, interruptAfter: ["b"] });
    await graph.updateState(config, { last: "edit" });
    expect((await graph.getState(config))?.next).toEqual(["c"]);
    const wide = new StateGraph({ log: list() })
      .addNode("x", () => ({ log: ["x"] }))
      .addNode("y", () => ({ log: ["y"] }))
      .addEdge(START, "x")
      .addEdge(START, "y")
      .compile({ checkpointer: saver });
    const other = thread();
    await wide.invoke({}, other);
    await expect(wide.updateState(other, { log: ["?"] })).rejects.toMatchObject(invalidField("asNode"));
    await expect(wide.updateState(other, { log: ["?"] }, "z")).rejects.toMatchObject(invalidField("asNode", "z"));
    await expect(wide.updateState(other, { unknown: 1 } as never, "x")).rejects.toThrow(
      errorWith("InvalidGraph", { node: "x", channel: "unknown" }),
    );
    await expect(wide.updateState(other, [1] as never, "x")).rejects.toMatchObject(invalidField("values"));
    expect((await wide.getState(other))?.values.log).toEqual(["x", "y"]);
  });

  test("updateState: null copies the checkpoint, END clears the next nodes, START acts as input", async () => {
    const { graph } = buildChain();
    const config = thread();
    await graph.invoke({}, { ...config, interruptBefore: ["b"] });
    const before = (await graph.getState(config))!;
    const copy = (await graph.getState(await graph.updateState(config, null)))!;
    expect(copy).toMatchObject({ values: before.values, next: ["b"], parentId: before.checkpointId });
    const ended = await graph.updateState(config, null, END);
    expect((await graph.getState(ended))?.next).toEqual([]);
    expect(await graph.invoke(null, config)).toEqual(before.values);
    const initial = await graph.updateState(config, { last: "input" }, START);
    expect((await graph.getState(initial))?.next).toEqual(["a"]);
    const fresh = thread();
    await graph.updateState(fresh, { log: ["first"] }, START);
    expect((await graph.invoke(null, fresh)).log).toEqual(["first", "a", "b", "c"]);
    const skipped = thread();
    await graph.updateState(skipped, { log: ["skipped a and b"] }, "b");
    expect((await graph.invoke(null, skipped)).log).toEqual(["skipped a and b", "c"]);
  });

  test("updateState schedules a Command's targets in addition to the node's edges", async () => {
    const graph = new StateGraph({ log: list() })
      .addNode("a", (_state, ctx) => ({ log: [ctx.interrupt<string>("?")] }), { ends: ["b", "c"] })
      .addNode("b", () => ({ log: ["b"] }))
      .addNode("c", (input: unknown) => ({ log: [`c of ${input}`] }))
      .addNode("after", () => ({ log: ["after"] }))
      .addEdge(START, "a")
      .addEdge("a", "after")
      .compile({ checkpointer: saver });
    const config = thread();
    await graph.invoke({}, config);
    const both = new Command({ update: { log: ["edit"] }, goto: ["b", new Send("c", "edit")] });
    await graph.updateState(config, both, "a");
    expect((await graph.getState(config))?.next).toEqual(["after", "b", "c"]);
    expect((await graph.invoke(null, config)).log).toEqual(["edit", "after", "b", "c of edit"]);
    await graph.updateState(config, new Command({ goto: "b" }), "after");
    expect((await graph.getState(config))?.next).toEqual(["b"]);
    await graph.updateState(config, new Command({ update: { log: ["end"] }, goto: END }), "b");
    expect((await graph.getState(config))?.next).toEqual([]);
    await graph.updateState(config, new Command({ goto: "b" }), START);
    expect((await graph.getState(config))?.next).toEqual(["a", "b"]);
    await expect(graph.updateState(config, new Command({ goto: "z" }), "a")).rejects.toMatchObject(
      invalidField("values.goto", "z"),
    );
  });

  describe.each(["sync", "async", "exit"] as const)(
    "rejected writes of tasks that finish at different times: %s",
    (durability) => {
      /** `late` finishes after the writes of `early` have been sent to the store. */
      function buildStaggeredGraph(early: object, late: object) {
        const ran: string[] = [];
        const reducer = (a: number, b: number) => {
          if (b < 0) throw new Error("negative");
          return a + b;
        };
        const graph = new StateGraph({
          sum: Annotation<number>({ reducer, default: () => 0 }),
          last: Annotation<string>,
        })
          .addNode("early", () => {
            ran.push("early");
            return early;
          })
          .addNode("late", async () => {
            ran.push("late");
            await new Promise((resolve) => setImmediate(resolve));
            return late;
          })
          .addEdge(START, "early")
          .addEdge(START, "late")
          .compile({ name: "apart", checkpointer: saver });
        return { graph, ran };
      }

      test("reruns only the task whose write the reducer rejected", async () => {
        const config = { ...thread(), durability };
        const { graph } = buildStaggeredGraph({ sum: -1 }, { sum: 5 });
        await expect(graph.invoke({}, config)).rejects.toMatchObject({
          code: "NodeFailed",
          details: { channel: "sum" },
          message: mentioning("early", "negative"),
        });
        expect((await graph.getState(config))?.next).toEqual(["early"]);
        await expect(graph.invoke(null, config)).rejects.toThrow("negative");
        const fixed = buildStaggeredGraph({ sum: 1 }, { sum: 5 });
        expect(await fixed.graph.invoke(null, config)).toEqual({ sum: 6 });
        expect(fixed.ran).toEqual(["early"]);
      });

      test("reruns both conflicting writers, unless updateState replaces them", async () => {
        const config = { ...thread(), durability };
        const other = { ...thread(), durability };
        const { graph } = buildStaggeredGraph({ last: "early" }, { last: "late" });
        for (const target of [config, other]) {
          await expect(graph.invoke({}, target)).rejects.toMatchObject({ code: "InvalidGraph" });
          expect((await graph.getState(target))?.next).toEqual(["early", "late"]);
        }
        expect(await buildStaggeredGraph({ last: "early" }, { sum: 5 }).graph.invoke(null, config)).toEqual({
          sum: 5,
          last: "early",
        });
        await graph.updateState(other, { last: "edit" }, "early");
        expect(await graph.getState(other)).toMatchObject({ values: { sum: 0, last: "edit" }, next: [] });
      });
    },
  );

  test("updateState discards a rejected write while a parallel task is interrupted", async () => {
    const reducer = () => {
      throw new Error("no");
    };
    const graph = new StateGraph({ log: list(), bad: Annotation<string[]>({ reducer, default: () => [] }) })
      .addNode("refused", () => ({ bad: [], log: ["refused"] }))
      .addNode("fine", () => ({ log: ["fine"] }))
      .addNode("ask", (_state, ctx) => ({ log: [ctx.interrupt<string>("?")] }))
      .addEdge(START, "refused")
      .addEdge(START, "fine")
      .addEdge(START, "ask")
      .compile({ checkpointer: saver });
    const config = thread();
    await graph.invoke({}, config);
    await graph.updateState(config, { log: ["edit"] }, "ask");
    expect((await graph.getState(config))?.values.log).toEqual(["fine", "edit"]);
  });

  test("updating an older checkpoint forks the thread and keeps both branches", async () => {
    const { graph, starts, names } = buildChain();
    const config = thread();
    await graph.invoke({}, config);
    const [end, , afterA] = await collect(graph.getStateHistory(config));
    starts.length = 0;
    const fork = await graph.updateState(afterA!.config, { log: ["forked"] }, "a");
    expect(await graph.invoke(null, fork)).toMatchObject({ log: ["a", "forked", "b", "c"] });
    expect(names()).toEqual(["b", "c"]);
    expect((await graph.getState(end!.config))?.values.log).toEqual(["a", "b", "c"]);
    expect((await graph.getState(config))?.values.log).toEqual(["a", "forked", "b", "c"]);
  });

  test("a fork from an interrupt accepts a different resume value or interrupts again", async () => {
    const graph = new StateGraph({ log: list() })
      .addNode("side", () => ({ log: ["side"] }))
      .addNode("ask", (_state, ctx) => ({ log: [`${ctx.interrupt<string>("who?")}`] }))
      .addEdge(START, "side")
      .addEdge(START, "ask")
      .compile({ checkpointer: saver });
    const config = thread();
    await graph.invoke({}, config);
    const asked = (await graph.getState(config))!;
    expect(asked.next).toEqual(["ask"]);
    expect(asked.tasks.find(({ name }) => name === "side")?.result).toEqual({ log: ["side"] });
    expect((await graph.invoke(new Command({ resume: "Ada" }), config)).log).toEqual(["Ada", "side"]);
    const other = await graph.invoke(new Command({ resume: "Bob" }), { ...config, checkpointId: asked.checkpointId });
    expect(other.log).toEqual(["Bob", "side"]);
    const again = await graph.invoke(null, asked.config);
    expect(again.__interrupt__).toMatchObject([{ value: "who?" }]);
    expect(again.__interrupt__![0]!.id).not.toBe(asked.interrupts[0]!.id);
  });

  test("branch copies a checkpoint's state and next nodes to a new thread", async () => {
    const { graph, starts, names } = buildChain();
    const config = thread();
    await graph.invoke({}, config);
    const [, , afterA] = await collect(graph.getStateHistory(config));
    starts.length = 0;
    const target = `${config.threadId}-branch`;
    const branch = await graph.branch(afterA!.config, target);
    expect(await graph.getState(branch)).toMatchObject({ values: { log: ["a"] }, next: ["b"], step: 1 });
    expect((await graph.getState(branch))?.parentId).toBeNull();
    expect((await graph.invoke(null, { threadId: target })).log).toEqual(["a", "b", "c"]);
    expect(names()).toEqual(["b", "c"]);
    expect((await graph.getState(config))?.values.log).toEqual(["a", "b", "c"]);
    await expect(graph.branch(config, target)).rejects.toMatchObject({
      code: "FailedPrecondition",
      message: mentioning("threadId"),
    });
    await expect(graph.branch({ threadId: "nowhere" }, "x")).rejects.toMatchObject({ code: "NotFound" });
  });

  test("branch preserves pending Send tasks, joins and deferred nodes", async () => {
    const graph = new StateGraph({ log: list() })
      .addNode("plan", () => ({ log: ["plan"] }))
      .addNode("part", (item: { n: number }) => ({ log: [`part ${item.n}`] }))
      .addNode("left", () => ({ log: ["left"] }))
      .addNode("right", () => ({ log: ["right"] }))
      .addNode("longer", () => ({ log: ["longer"] }))
      .addNode("join", () => ({ log: ["join"] }))
      .addNode("last", () => ({ log: ["last"] }), { defer: true })
      .addEdge(START, "plan")
      .addConditionalEdges("plan", () => [
        new Send("part", { n: 1 }),
        new Send("part", { n: 2 }),
        "left",
        "right",
        "last",
      ])
      .addEdge("right", "longer")
      .addEdge(["left", "longer"], "join")
      .compile({ checkpointer: saver });
    const config = thread();
    const result = await graph.invoke({}, config);
    for (const [index, snapshot] of (await collect(graph.getStateHistory(config))).entries()) {
      const threadId = `${config.threadId}-${index}`;
      await graph.branch(snapshot.config, threadId);
      expect(await graph.invoke(null, { threadId })).toEqual(result);
    }
    expect(result.log.at(-1)).toBe("last");
  });

  test("a resume's update appears in the state and in branches before the superstep commits", async () => {
    let broken = true;
    const graph = new StateGraph({ log: list() })
      .addNode("ask", (_state, ctx) => {
        const answer = ctx.interrupt<string>("who?");
        if (broken) throw new Error("not now");
        return { log: [answer] };
      })
      .addEdge(START, "ask")
      .compile({ checkpointer: saver });
    const config = thread();
    await graph.invoke({}, config);
    const answer = new Command({ resume: "Ada", update: { log: ["updated"] } });
    await expect(graph.invoke(answer, config)).rejects.toThrow(/not now/);
    expect(await graph.getState(config)).toMatchObject({ values: { log: ["updated"] }, next: ["ask"] });
    const threadId = `${config.threadId}-branch`;
    await graph.branch(config, threadId);
    expect((await graph.getState({ threadId }))?.values.log).toEqual(["updated"]);
    broken = false;
    expect((await graph.invoke(null, config)).log).toEqual(["updated", "Ada"]);
    expect((await graph.invoke(null, { threadId })).__interrupt__).toMatchObject([{ value: "who?" }]);
  });

  test("reads subgraph state with the subgraphs option or a namespace", async () => {
    const inner = new StateGraph({ log: list() })
      .addNode("deep", (_state, ctx) => ({ log: [`${ctx.interrupt<string>("deep?")}`] }))
      .addEdge(START, "deep")
      .compile();
    const graph = new StateGraph({ log: list() })
      .addNode("inner", inner)
      .addEdge(START, "inner")
      .compile({ checkpointer: saver });
    const config = thread();
    await graph.invoke({ log: ["given"] }, config);
    const plain = (await graph.getState(config))!;
    const subgraphConfig = plain.tasks[0]!.state as { configurable: { checkpoint_ns: string } };
    expect(subgraphConfig.configurable.checkpoint_ns).toMatch(/^inner:/);
    const deep = (await graph.getState(config, { subgraphs: true }))!;
    const state = deep.tasks[0]!.state as StateSnapshot<never>;
    expect(state).toMatchObject({ values: { log: ["given"] }, next: ["deep"], interrupts: [{ value: "deep?" }] });
    expect(await graph.getState({ ...config, ...subgraphConfig })).toEqual(state);
    expect(await collect(graph.getStateHistory({ ...config, ...subgraphConfig }))).toHaveLength(1);
    await expect(
      graph.getState({ configurable: { thread_id: config.threadId, checkpoint_ns: "nobody:1" } }),
    ).rejects.toThrow(invalidField("configurable.checkpoint_ns"));
    expect((await graph.invoke(new Command({ resume: "yes" }), config)).log).toEqual(["given", "given", "yes"]);
  });

  test("updates an interrupted subgraph in place and keeps its interrupts pending", async () => {
    const inner = new StateGraph({ log: list() })
      .addNode("ask", ({ log }, ctx) => ({ log: [`${ctx.interrupt("?")} after ${log.join("+")}`] }))
      .addEdge(START, "ask")
      .compile();
    const middle = new StateGraph({ log: list() }).addNode("inner", inner).addEdge(START, "inner").compile();
    const graph = new StateGraph({ log: list() })
      .addNode("middle", middle)
      .addNode("end", ({ log }) => ({ log: new Overwrite(log.filter((line) => line.includes("after"))) }))
      .addConditionalEdges(START, () => ["a", "b"].map((name) => new Send("middle", { log: [name] })), ["middle"])
      .addEdge("middle", "end")
      .compile({ checkpointer: saver });
    const config = thread();
    const { __interrupt__: open = [] } = await graph.invoke({}, config);
    const read = async () => {
      const tasks = (await graph.getState(config, { subgraphs: true }))!.tasks;
      const parent = tasks[1]!.state as StateSnapshot<never>;
      return parent.tasks[0]!.state as StateSnapshot<{ log: ReturnType<typeof list> }>;
    };
    const { config: target } = await read();
    await graph.updateState(target, { log: ["by hand"] });
    await expect(graph.updateState(target, { log: 5 as never })).rejects.toMatchObject({ details: { channel: "log" } });
    await expect(graph.updateState(target, { log: [] }, "ask")).rejects.toMatchObject({ code: "Unsupported" });
    const gotoCommand = new Command({ update: { log: [] }, goto: "ask" });
    await expect(graph.updateState(target, gotoCommand)).rejects.toMatchObject({ code: "Unsupported" });
    expect(await read()).toMatchObject({ values: { log: ["b", "by hand"] }, next: ["ask"], interrupts: [open[1]] });
    const answers = new Command({ resume: { [open[0]!.id]: "one", [open[1]!.id]: "two" } });
    expect((await graph.invoke(answers, config)).log).toEqual(["one after a", "two after b+by hand"]);
    await expect(graph.updateState(target, { log: ["late"] })).rejects.toMatchObject({ code: "FailedPrecondition" });
  });

  test("rejects updateState on a busy thread, and writes nothing for an invalid update", async () => {
    let release = () => {};
    const started = Promise.withResolvers<void>();
    const graph = new StateGraph({ n: Annotation<number> })
      .addNode("slow", async () => {
        started.resolve();
        await new Promise<void>((resolve) => {
          release = resolve;
        });
        return { n: 1 };
      })
      .addEdge(START, "slow")
      .compile({ checkpointer: saver });
    const config = thread();
    const running = graph.invoke({}, config);
    await started.promise;
    await expect(graph.updateState(config, { n: 5 }, "slow")).rejects.toMatchObject({ code: "ThreadBusy" });
    release();
    expect(await running).toEqual({ n: 1 });
    const before = await collect(graph.getStateHistory(config));
    await expect(graph.updateState(config, { n: () => 1 } as never, "slow")).rejects.toThrow(
      errorWith("StateNotSerializable", {}, "values.n"),
    );
    expect(await collect(graph.getStateHistory(config))).toEqual(before);
  });
});

test("a task that failed shows its error until it has run again", async () => {
  let works = false;
  const graph = new StateGraph({ log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) })
    .addNode("good", () => ({ log: ["good"] }))
    .addNode("bad", () => {
      if (!works) throw new Error("the disk is full");
      return { log: ["bad"] };
    })
    .addEdge(START, "good")
    .addEdge(START, "bad")
    .compile({ name: "errors", checkpointer: new MemorySaver() });
  const thread = { threadId: "t" };
  await expect(graph.invoke({ log: [] }, thread)).rejects.toThrow("the disk is full");
  const failed = await graph.getState(thread);
  const error = { code: "NodeFailed", message: mentioning("errors", "bad", "the disk is full") };
  expect(failed?.tasks.map((task) => [task.name, task.error])).toMatchObject([
    ["bad", error],
    ["good", undefined],
  ]);
  expect(failed?.next).toEqual(["bad"]);
  works = true;
  expect(await graph.invoke(null, thread)).toEqual({ log: ["bad", "good"] });
  expect((await graph.getState(thread))?.tasks).toEqual([]);
});
