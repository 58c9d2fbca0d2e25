import { describe, expect, test } from "vitest";
import { collectPlans } from "../../../../adapters/host/config/exported-graphs.ts";
import {
  Annotation,
  Command,
  entrypoint,
  getConfig,
  getPreviousState,
  interrupt,
  isInterrupted,
  MemorySaver,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { errorWith, invalidBecause, invalidField, mentioning } from "../../../support/error-matchers.ts";

const thread = { threadId: "t" };

describe("input and output", () => {
  test.each([
    ["text", "hello"],
    ["a number", 7],
    ["zero", 0],
    ["false", false],
    ["undefined", undefined],
    ["a list", [1, [2]]],
    ["a date", new Date(5)],
    ["a map", new Map([["a", 1n]])],
    ["an object with reserved channel names", { __start__: 1, __end__: 2, __previous__: 3 }],
  ])("passes %s through, with and without a saver", async (_name, value) => {
    const seen: unknown[] = [];
    const run = async (input: unknown) => {
      seen.push(input);
      return input;
    };
    expect(await entrypoint("echo", run).invoke(value)).toEqual(value);
    const persistent = entrypoint({ name: "echo", checkpointer: new MemorySaver() }, run);
    expect(await persistent.invoke(value, thread)).toEqual(value);
    expect((await persistent.getState(thread))?.values).toEqual(value);
    expect(seen).toEqual([value, value]);
  });

  test("supports a null result and a synchronous function", async () => {
    expect(await entrypoint("none", () => null).invoke(1)).toBeNull();
    expect(await entrypoint("twice", (n: number) => n * 2).invoke(4)).toBe(8);
  });

  test("rejects an unserializable value with its path", async () => {
    const persistent = entrypoint({ name: "bad", checkpointer: new MemorySaver() }, async () => ({
      inner: { go: () => 1 },
    }));
    await expect(persistent.invoke(1, thread)).rejects.toMatchObject({ code: "StateNotSerializable" });
    await expect(persistent.invoke({ go: () => 1 } as never, { threadId: "u" })).rejects.toThrow(
      errorWith("StateNotSerializable", { path: "input.go" }),
    );
  });

  test("an error names the graph", async () => {
    const fails = entrypoint("pay", async () => {
      throw new TypeError("no money");
    });
    await expect(fails.invoke(1)).rejects.toMatchObject({
      code: "NodeFailed",
      details: { node: "pay" },
      message: mentioning('"pay"', "no money"),
      cause: expect.any(TypeError),
    });
  });
});

describe("saved state", () => {
  test("passes a run's result to the next run of the same thread only", async () => {
    const words = entrypoint({ name: "words", checkpointer: new MemorySaver() }, async (word: string, ctx) => {
      expect(getPreviousState()).toBe(ctx.previous);
      return ctx.previous === undefined ? word : `${ctx.previous} ${word}`;
    });
    expect(await words.invoke("hello", thread)).toBe("hello");
    expect(await words.invoke("world", thread)).toBe("hello world");
    expect(await words.invoke("other", { threadId: "u" })).toBe("other");
    expect((await words.getState(thread))?.values).toBe("hello world");
  });

  test("entrypoint.final returns one value and saves another", async () => {
    const sum = entrypoint({ name: "sum", checkpointer: new MemorySaver() }, async (n: number) => {
      const previous = getPreviousState<number>() ?? 0;
      return entrypoint.final({ value: previous, save: previous + n });
    });
    const results: number[] = [];
    for (const n of [3, 4, 5]) results.push(await sum.invoke(n, thread));
    expect(results).toEqual([0, 3, 7]);
  });

  test("a failed or interrupted run saves nothing", async () => {
    const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, async (what: string, ctx) => {
      if (what === "fail") throw new Error("no");
      if (what === "ask") return ctx.interrupt<string>("?");
      return [ctx.previous, what];
    });
    expect(await graph.invoke("a", thread)).toEqual([undefined, "a"]);
    await expect(graph.invoke("fail", thread)).rejects.toThrow("no");
    expect(isInterrupted(await graph.invoke("ask", thread))).toBe(true);
    expect(await graph.invoke("b", thread)).toEqual([[undefined, "a"], "b"]);
  });

  test("supports updateState, history and branching", async () => {
    const graph = entrypoint({ name: "g", checkpointer: new MemorySaver() }, async (n: number) => {
      const previous = getPreviousState<number>() ?? 0;
      return previous + n;
    });
    await graph.invoke(1, thread);
    await graph.updateState(thread, 40);
    expect((await graph.getState(thread))?.values).toBe(40);
    expect(await graph.invoke(2, thread)).toBe(42);
    await graph.updateState(thread, entrypoint.final({ value: 0, save: 100 }));
    expect((await graph.getState(thread))?.values).toBe(0);
    expect(await graph.invoke(1, thread)).toBe(101);
    const seen: unknown[] = [];
    for await (const { values, source, next } of graph.getStateHistory(thread)) seen.push([values, source, next]);
    expect(seen.slice(0, 3)).toEqual([
      [101, "loop", []],
      [0, "input", ["g"]],
      [0, "update", []],
    ]);
    expect(seen).toHaveLength(8);
    await graph.branch(thread, "copy");
    expect(await graph.invoke(1, { threadId: "copy" })).toBe(102);
  });
});

describe("interrupts", () => {
  const review = (checkpointer: MemorySaver, runs: string[]) =>
    entrypoint({ name: "review", checkpointer }, async (topic: string, ctx) => {
      const essay = await ctx.task("write", async () => {
        runs.push("write");
        return `about ${topic}`;
      });
      const verdict = interrupt<string>({ essay });
      const printed = await ctx.task("print", async () => {
        runs.push("print");
        return 2;
      });
      const more = interrupt<string>("another?");
      return { essay, verdict, printed, more };
    });

  test("do not repeat finished tasks when another instance resumes", async () => {
    const saver = new MemorySaver();
    const runs: string[] = [];
    const first = await review(saver, runs).invoke("cats", thread);
    expect(first).toEqual({ __interrupt__: [{ id: expect.any(String), value: { essay: "about cats" } }] });
    expect((await review(saver, runs).getState(thread))?.next).toEqual(["review"]);
    const second = await review(saver, runs).invoke(new Command({ resume: "good" }), thread);
    expect(second).toMatchObject({ __interrupt__: [{ value: "another?" }] });
    expect(await review(saver, runs).invoke(new Command({ resume: "no" }), thread)).toEqual({
      essay: "about cats",
      verdict: "good",
      printed: 2,
      more: "no",
    });
    expect(runs).toEqual(["write", "print"]);
  });

  test("include a breakpoint before the function", async () => {
    const runs: string[] = [];
    const graph = review(new MemorySaver(), runs);
    expect(await graph.invoke("cats", { ...thread, interruptBefore: ["review"] })).toEqual({ __interrupt__: [] });
    expect(runs).toEqual([]);
    expect(isInterrupted(await graph.invoke(null, thread))).toBe(true);
    expect(runs).toEqual(["write"]);
  });
});

describe("as a subgraph", () => {
  const double = entrypoint("double", async (n: number) => n * 2);
  const State = Annotation.Root({ n: Annotation<number>() });

  test("can be invoked from a node or a task, directly or with ctx.invoke", async () => {
    const graph = new StateGraph(State)
      .addNode("a", async ({ n }, ctx) => ({
        n: (await double.invoke(n)) + ((await ctx.invoke(double, 10)) as number),
      }))
      .addEdge(START, "a")
      .compile();
    expect(await graph.invoke({ n: 1 })).toEqual({ n: 22 });
    const outer = entrypoint({ name: "outer", checkpointer: new MemorySaver() }, async (list: number[], ctx) =>
      Promise.all(list.map((n) => ctx.task("each", async () => await double.invoke(n)))),
    );
    expect(await outer.invoke([1, 2, 3], thread)).toEqual([2, 4, 6]);
  });

  test("can be used as a node", async () => {
    const increment = entrypoint("increment", async ({ n }: { n: number }) => ({ n: n + 1 }));
    const graph = new StateGraph(State)
      .addNode("a", increment)
      .addEdge(START, "a")
      .compile({ checkpointer: new MemorySaver() });
    expect(await graph.invoke({ n: 1 }, thread)).toEqual({ n: 2 });
  });

  test("keeps state across calls only with checkpointer: true", async () => {
    for (const [checkpointer, expected] of [
      [true, [1, 3]],
      [undefined, [1, 2]],
    ] as const) {
      const options = { name: "sum", ...(checkpointer ? { checkpointer } : {}) };
      const sum = entrypoint(options, async (n: number, ctx) => ((ctx.previous as number | undefined) ?? 0) + n);
      const outer = entrypoint({ name: "outer", checkpointer: new MemorySaver() }, (n: number) => sum.invoke(n));
      expect([await outer.invoke(1, thread), await outer.invoke(2, thread)]).toEqual(expected);
    }
  });

  test("propagates interrupts to the caller", async () => {
    const ask = entrypoint("ask", async (what: string) => `${what}: ${interrupt<string>(what)}`);
    const outer = entrypoint({ name: "outer", checkpointer: new MemorySaver() }, async (_: number, ctx) =>
      Promise.all(["a", "b"].map((what) => ctx.task("ask", async () => await ask.invoke(what)))),
    );
    const waiting: unknown = await outer.invoke(1, thread);
    if (!isInterrupted(waiting)) throw new Error("Expected the run to be interrupted");
    expect(waiting.__interrupt__.map(({ value }) => value)).toEqual(["a", "b"]);
    const resume = Object.fromEntries(waiting.__interrupt__.map(({ id, value }) => [id, `${value}!`]));
    expect(await outer.invoke(new Command({ resume }), thread)).toEqual(["a: a!", "b: b!"]);
  });

  test("can be exported from a worker module", () => {
    expect(collectPlans({ double }).map(({ name }) => name)).toEqual(["double"]);
  });
});

describe("context and options", () => {
  test("getConfig returns the node context, which includes the caller's context", async () => {
    const graph = entrypoint("g", async (_: number, ctx) => [
      getConfig() === ctx,
      ctx.context.user,
      ctx.graph,
      ctx.node,
    ]);
    expect(await graph.invoke(1, { context: { user: "ann" } })).toEqual([true, "ann", "g", "g"]);
  });

  test("rejects invalid options", () => {
    const make = (options: unknown, run: unknown = async () => 1) => entrypoint(options as never, run as never);
    expect(() => make({})).toThrow(invalidField("name"));
    expect(() => make(undefined)).toThrow(invalidField("entrypoint"));
    expect(() => make("a|b")).toThrow(errorWith("InvalidGraph", { node: "a|b" }));
    expect(() => make("g", 5)).toThrow(invalidBecause('entrypoint "g"', "not-a-function"));
    expect(() => make("g", function* () {})).toThrow(invalidBecause('entrypoint "g"', "generator"));
    expect(() => make("g", async function* () {})).toThrow(invalidBecause('entrypoint "g"', "generator"));
    expect(() => make({ name: "g", version: "" })).toThrow(invalidField("version"));
    expect(() => make({ name: "g", timeout: -1 })).toThrow(errorWith("InvalidGraph", { node: "g" }, "timeout"));
    expect(() => make({ name: "g", checkpointer: {} })).toThrow(invalidField("checkpointer"));
  });

  test("derives the version from the name and salt unless one is given", () => {
    const version = (options: object) => entrypoint({ name: "g", ...options }, async () => 1).plan.version;
    expect(version({})).toBe(version({}));
    expect(version({ versionSalt: "2" })).not.toBe(version({}));
    expect(version({ name: "h" })).not.toBe(version({}));
    expect(version({ version: "v7" })).toBe("v7");
  });
});
