/** Edges, Send, Command, and the limits on steps, concurrency and fan-out. */
import { describe, expect, it } from "vitest";
import { z } from "zod";
import {
  Annotation,
  Command,
  END,
  MemorySaver,
  ReducedValue,
  Send,
  START,
  StateGraph,
  StateSchema,
} from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { invalidField, mentioning } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { checkpointerModes, listChannel, thread } from "../helpers.ts";

describe("a Send with a timeout", () => {
  const send = (name: string, timeout?: number) => new Send("work", name, { timeout });

  it("overrides the node's timeout, also when restored from a checkpoint or passed by the caller", async () => {
    const ports = virtualPorts();
    const work = async (name: string) => {
      await new Promise<void>((resolve) => ports.timers.after(100, resolve));
      return { log: [name] };
    };
    const graph = new StateGraph({ log: listChannel() })
      .addNode<string>("work", work, { timeout: 50, errorHandler: () => ({ log: ["late"] }) })
      .addConditionalEdges(START, () => [send("a", 200), send("b"), send("c", 99)])
      .compile({ checkpointer: new MemorySaver(), ports, interruptBefore: ["work"] });
    await ports.settle(graph.invoke({}, thread));
    const { log } = await ports.settle(graph.invoke(new Command({ goto: send("d", 200) }), thread));
    expect(log).toEqual(["a", "late", "late", "d"]);
  });

  it("rejects a negative timeout and a misspelled option", () => {
    expect(() => send("a", -1)).toThrow(invalidField("Send.timeout"));
    expect(() => new Send("work", 1, { timeOut: 5 } as object)).toThrow(invalidField("Send.timeOut"));
  });
});

describe.each(checkpointerModes)("$mode", ({ compileOptions }) => {
  const log = (name: string) => () => ({ log: [name] });

  it.each([
    ["a name", () => "left", undefined, ["left"]],
    ["a key of a map", (s: { n: number }) => s.n > 1, { true: "left", false: "right" }, ["left"]],
    ["several names", () => ["left", "right"], ["left", "right"], ["left", "right"]],
    ["END", () => END, ["left", "right", END], []],
  ])("conditional edges: the router may return %s", async (_form, path, targets, expected) => {
    const graph = new StateGraph({ n: Annotation<number>(), log: listChannel() })
      .addNode({ decide: () => undefined, left: log("left"), right: log("right") })
      .addEdge(START, "decide")
      .addConditionalEdges("decide", path as () => string, targets as string[])
      .addConditionalEdges("decide", () => END, ["left", "right", END])
      .compile(compileOptions());
    expect((await graph.invoke({ n: 2 }, thread)).log).toEqual(expected);
  });

  it("conditional edges: may leave START, may be async, and see their node's writes", async () => {
    const graph = new StateGraph({ n: Annotation<number>(), log: listChannel() })
      .addNode("add", ({ n }) => ({ n: n + 1 }))
      .addNode("done", log("done"))
      .addConditionalEdges(START, async ({ n }) => (n < 3 ? "add" : "done"), ["add", "done"])
      .addConditionalEdges("add", ({ n }) => (n < 3 ? "add" : "done"), ["add", "done"])
      .compile(compileOptions());
    expect(await graph.invoke({ n: 0 }, thread)).toEqual({ n: 3, log: ["done"] });
    expect(await graph.invoke({ n: 3, log: [] }, { threadId: "other" })).toEqual({ n: 3, log: ["done"] });
  });

  it("Send: gives each task its own input and applies writes in Send order", async () => {
    const quick = Promise.withResolvers<void>();
    const graph = new StateGraph({ log: listChannel() })
      .addNode<{ word: string; waits: boolean }>("work", async ({ word, waits }) => {
        if (waits) await quick.promise;
        else quick.resolve();
        return { log: [word] };
      })
      .addConditionalEdges(
        START,
        () => [new Send("work", { word: "slow", waits: true }), new Send("work", { word: "quick", waits: false })],
        ["work"],
      )
      .compile(compileOptions());
    expect((await graph.invoke({ log: ["in"] }, thread)).log).toEqual(["in", "slow", "quick"]);
  });

  it("a join waits for all its sources across supersteps and fires once per cycle", async () => {
    const graph = new StateGraph({
      log: listChannel(),
      rounds: Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 }),
    })
      .addNode({ split: log("split"), short: log("short"), long1: log("long1"), long2: log("long2") })
      .addNode("join", () => ({ log: ["join"], rounds: 1 }))
      .addEdge(START, "split")
      .addEdge("split", "short")
      .addEdge("split", "long1")
      .addEdge("long1", "long2")
      .addEdge(["short", "long2"], "join")
      .addConditionalEdges("join", ({ rounds }) => (rounds < 2 ? "split" : END), ["split", END])
      .compile(compileOptions());
    const round = ["split", "long1", "short", "long2", "join"];
    expect((await graph.invoke({}, thread)).log).toEqual([...round, ...round]);
  });

  it("Command: applies its update and goes to a node, several nodes or a Send", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("go", () => new Command({ update: { log: ["go"] }, goto: ["left", new Send("item", "x")] }), {
        ends: ["left", "item"],
      })
      .addNode("left", log("left"))
      .addNode<string>("item", (item) => new Command({ update: { log: [item] }, goto: "last" }), { ends: ["last"] })
      .addNode("last", log("last"))
      .addEdge(START, "go")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).log).toEqual(["go", "left", "x", "last"]);
  });

  it("Command: goto adds to the node's static edges, and END adds nothing", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("go", () => new Command({ goto: ["more", END] }), { ends: ["more"] })
      .addNode({ edge: log("edge"), more: log("more") })
      .addEdge(START, "go")
      .addEdge("go", "edge")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).log).toEqual(["edge", "more"]);
  });

  it("Command.PARENT: updates and routes the parent graph", async () => {
    const inner = new StateGraph({ log: listChannel() })
      .addNode("leave", () => new Command({ graph: Command.PARENT, update: { log: ["from inside"] }, goto: "target" }))
      .addNode("never", log("never"))
      .addEdge(START, "leave")
      .addEdge("leave", "never")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("inner", inner, { ends: ["target"] })
      .addNode("target", log("target"))
      .addEdge(START, "inner")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).log).toEqual(["from inside", "target"]);
  });

  it("Command.PARENT: fails in a root graph", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode("leave", () => new Command({ graph: Command.PARENT, goto: "x" }))
      .addEdge(START, "leave")
      .compile({ name: "root", ...compileOptions() });
    await expect(graph.invoke({}, thread)).rejects.toMatchObject({
      code: "InvalidGraph",
      message: mentioning("root", "Command.PARENT"),
    });
  });

  it("addSequence: runs nodes in order and accepts per-node options", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addSequence([
        ["one", log("one")],
        ["two", log("two"), { metadata: { about: "the second" } }],
        ["three", log("three")],
      ])
      .addEdge(START, "one")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).log).toEqual(["one", "two", "three"]);
  });

  it("a deferred node runs once, when nothing else is scheduled", async () => {
    const graph = new StateGraph({ log: listChannel() })
      .addNode({ short: log("short"), long1: log("long1"), long2: log("long2") })
      .addNode("sum", ({ log: seen }) => ({ log: [`sum of ${seen.length}`] }), { defer: true })
      .addEdge(START, "short")
      .addEdge(START, "long1")
      .addEdge("long1", "long2")
      .addEdge("short", "sum")
      .addEdge("long2", "sum")
      .compile(compileOptions());
    expect((await graph.invoke({}, thread)).log).toEqual(["long1", "short", "long2", "sum of 3"]);
  });

  it.each([{ maxSteps: 5 }, { recursionLimit: 5 }])(
    "the step limit error names the graph and the next nodes: %o",
    async (limit) => {
      let steps = 0;
      const graph = new StateGraph({ log: listChannel() })
        .addNode("spin", () => {
          steps++;
        })
        .addConditionalEdges("spin", () => "spin", ["spin"])
        .addEdge(START, "spin")
        .compile({ name: "loop", ...compileOptions() });
      await expect(graph.invoke({}, { ...thread, ...limit })).rejects.toMatchObject({
        code: "StepLimit",
        message: mentioning("loop", "spin", 5),
      });
      expect(steps).toBe(5);
    },
  );

  it.each(["compile", "run"])(
    "maxConcurrency as a %s option limits parallel tasks and still runs them all",
    async (optionKind) => {
      let running = 0;
      let maxRunning = 0;
      const graph = new StateGraph({ log: listChannel() })
        .addNode<number>("work", async (n) => {
          running++;
          maxRunning = Math.max(maxRunning, running);
          // Later tasks finish sooner, so completion order differs from write order.
          for (let turn = 0; turn < 12 - n; turn++) await new Promise((resolve) => setImmediate(resolve));
          running--;
          return { log: [String(n)] };
        })
        .addConditionalEdges(START, () => Array.from({ length: 12 }, (_, n) => new Send("work", n)), ["work"])
        .compile({ ...(optionKind === "compile" ? { maxConcurrency: 3 } : {}), ...compileOptions() });
      const config = optionKind === "run" ? { ...thread, maxConcurrency: 3 } : thread;
      const end = await graph.invoke({}, config);
      expect(maxRunning).toBe(3);
      expect(end.log).toEqual(Array.from({ length: 12 }, (_, n) => String(n)));
    },
  );

  it("without maxConcurrency, all tasks of a superstep run at once", async () => {
    let started = 0;
    const graph = new StateGraph({ log: listChannel() })
      .addNode<number>("work", async () => {
        started++;
        await until(() => started === 50, { what: "all tasks to start" });
      })
      .addConditionalEdges(START, () => Array.from({ length: 50 }, (_, n) => new Send("work", n)), ["work"])
      .compile(compileOptions());
    await graph.invoke({}, thread);
    expect(started).toBe(50);
  });

  it("exceeding fanOutMax fails with the graph name, task count and limit", async () => {
    let ran = 0;
    const graph = new StateGraph({ log: listChannel() })
      .addNode<number>("work", () => {
        ran++;
      })
      .addConditionalEdges(START, () => Array.from({ length: 11 }, (_, n) => new Send("work", n)), ["work"])
      .compile({ name: "wide", fanOutMax: 10, ...compileOptions() });
    await expect(graph.invoke({}, thread)).rejects.toMatchObject({
      code: "ResourceExhausted",
      message: mentioning("wide", 11, 10),
    });
    expect(ran).toBe(0);
  });
});

it("a caller's Command can combine resume, update and goto", async () => {
  const graph = new StateGraph({ log: listChannel() })
    .addNode("ask", (_state, ctx) => ({ log: [`answer ${ctx.interrupt("?")}`] }))
    .addNode("also", () => ({ log: ["also"] }))
    .addConditionalEdges("ask", () => END, ["also", END])
    .addEdge(START, "ask")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, thread);
  const end = await graph.invoke(new Command({ resume: "yes", update: { log: ["by hand"] }, goto: "also" }), thread);
  expect(end.log).toEqual(["by hand", "also", "answer yes"]);
});

it("a caller's Command with an invalid update leaves the thread unchanged", async () => {
  const addNonNegative = (sum: number, more: number) => {
    if (more < 0) throw new Error("negative amount");
    return sum + more;
  };
  const sum = new ReducedValue(z.number().default(0), { reducer: addNonNegative });
  const graph = new StateGraph(new StateSchema({ sum, who: z.string().optional() }))
    .addNode("ask", (_state, ctx) => ({ who: ctx.interrupt<string>("who?") }))
    .addEdge(START, "ask")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, thread);
  const answer = (update: Readonly<Record<string, unknown>>) =>
    graph.invoke(new Command({ resume: "ann", update }), thread);
  await expect(answer({ sum: "much" })).rejects.toThrow(invalidField("input.update.sum"));
  await expect(answer({ sum: -1 })).rejects.toThrow("negative amount");
  expect(await graph.getState(thread)).toMatchObject({ values: { sum: 0 }, next: ["ask"] });
  expect(await answer({ sum: 2 })).toEqual({ sum: 2, who: "ann" });
});

it("the step limit starts again for a run that resumes an interrupt", async () => {
  const graph = new StateGraph({ log: listChannel() })
    .addNode("spin", ({ log: seen }, ctx) => {
      if (seen.length === 2) ctx.interrupt("go on?");
      return { log: ["spin"] };
    })
    .addConditionalEdges("spin", ({ log: seen }) => (seen.length < 6 ? "spin" : END), ["spin", END])
    .addEdge(START, "spin")
    .compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, { ...thread, maxSteps: 4 });
  // Four supersteps remain, which fit only if the earlier ones are not counted.
  expect((await graph.invoke(new Command({ resume: "yes" }), { ...thread, maxSteps: 4 })).log).toHaveLength(6);
});
