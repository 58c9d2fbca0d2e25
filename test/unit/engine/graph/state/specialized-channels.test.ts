import { describe, expect, test } from "vitest";
import { Overwrite } from "../../../../../src/engine/graph/command.ts";
import { Annotation, absent, type Channel, type ChannelSpec } from "../../../../../src/engine/graph/state/channels.ts";
import {
  anyValue,
  barrier,
  ephemeral,
  topic,
  untracked,
} from "../../../../../src/engine/graph/state/specialized-channels.ts";
import { AgentmaticError, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { errorWith, mentioning } from "../../../../support/error-matchers.ts";

type Update = Readonly<Record<string, unknown>>;

/** Runs one node per update in sequence. Returns the state that each node saw, and the final state. */
async function runSequence(spec: ChannelSpec, input: Update, ...updates: Update[]) {
  const seen: Update[] = [];
  const graph = new StateGraph<ChannelSpec>(spec);
  updates.forEach((update, index) => {
    graph.addNode(`n${index}`, (state) => {
      seen.push(state);
      return update;
    });
    graph.addEdge(index === 0 ? START : `n${index - 1}`, `n${index}`);
  });
  const end = await graph.compile().invoke(input);
  return { seen, end };
}

/** Applies two updates in one superstep and returns the state that the next node sees. */
async function runParallel(spec: ChannelSpec, a: Update, b: Update) {
  let seen: Update | undefined;
  const graph = new StateGraph<ChannelSpec>(spec)
    .addNode("a", () => a)
    .addNode("b", () => b)
    .addNode("after", (state) => {
      seen = state;
    })
    .addEdge(START, "a")
    .addEdge(START, "b")
    .addEdge(["a", "b"], "after")
    .compile();
  await graph.invoke({});
  return seen;
}

const log = Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });

describe("ephemeral", () => {
  test("keeps a value for one superstep", async () => {
    const { seen, end } = await runSequence({ x: ephemeral<number>(), log }, { x: 1 }, { x: 2 }, { log: ["a"] }, {});
    expect(seen).toEqual([{ x: 1, log: [] }, { x: 2, log: [] }, { log: ["a"] }]);
    expect(end).toEqual({ log: ["a"] });
  });

  test("returns to its default if nothing was written", async () => {
    const { seen, end } = await runSequence({ x: ephemeral<number>({ default: () => 0 }), log }, {}, { x: 2 }, {}, {});
    expect(seen.map(({ x }) => x)).toEqual([0, 2, 0]);
    expect(end.x).toBe(0);
  });

  test("rejects concurrent writes, or keeps the last one with guard: false", async () => {
    await expect(runParallel({ x: ephemeral<number>() }, { x: 1 }, { x: 2 })).rejects.toMatchObject({
      code: "InvalidGraph",
      details: { channel: "x" },
      message: mentioning('"graph"', 2, "guard"),
    });
    expect(await runParallel({ x: ephemeral<number>({ guard: false }) }, { x: 1 }, { x: 2 })).toEqual({ x: 2 });
  });
});

describe("anyValue", () => {
  test("keeps the last concurrent write in path order for one superstep", async () => {
    expect(await runParallel({ x: anyValue<number>() }, { x: 1 }, { x: 2 })).toEqual({ x: 2 });
    const { seen } = await runSequence({ x: anyValue<number>(), log }, { x: 1 }, {}, { log: [] });
    expect(seen.map(({ x }) => x)).toEqual([1, undefined]);
  });
});

describe("untracked", () => {
  test("keeps its value through the run", async () => {
    const { seen, end } = await runSequence(
      { x: untracked<number>({ default: () => 7 }), log },
      {},
      {},
      { x: 2 },
      {},
      {},
    );
    expect(seen.map(({ x }) => x)).toEqual([7, 7, 2, 2]);
    expect(end.x).toBe(2);
  });

  test("accepts unserializable values and is never stored", async () => {
    const saver = new MemorySaver();
    const seen: unknown[] = [];
    const graph = new StateGraph({ socket: untracked<{ send(): void }>(), log })
      .addNode("open", () => ({ socket: { send() {} }, log: ["open"] }))
      .addNode("use", ({ socket }) => {
        seen.push(typeof socket?.send);
      })
      .addEdge(START, "open")
      .addEdge("open", "use")
      .compile({ checkpointer: saver });
    await graph.invoke({}, { threadId: "t" });
    const state = await graph.getState({ threadId: "t" });
    expect(seen).toEqual(["function"]);
    expect(state?.values).toEqual({ log: ["open"] });
  });

  test("rejects concurrent writes unless guard is false", async () => {
    await expect(runParallel({ x: untracked<number>() }, { x: 1 }, { x: 2 })).rejects.toThrow(
      errorWith("InvalidGraph", { channel: "x" }, 2, "guard"),
    );
    expect(await runParallel({ x: untracked<number>({ guard: false }) }, { x: 1 }, { x: 2 })).toEqual({ x: 2 });
  });
});

describe("topic", () => {
  test("collects the values and lists written in one superstep", async () => {
    expect(await runParallel({ x: topic<number>() }, { x: 1 }, { x: [2, 3] })).toEqual({ x: [1, 2, 3] });
    const { seen, end } = await runSequence({ x: topic<number>(), log }, { x: 1 }, { x: [2, 3] }, {}, { x: [] });
    expect(seen.map(({ x }) => x)).toEqual([[1], [2, 3], undefined]);
    expect(end).toEqual({ log: [] });
  });

  test("accumulates", async () => {
    const { seen } = await runSequence(
      { x: topic<number>({ accumulate: true }), log },
      { x: 1 },
      { x: [2, 1] },
      {},
      {},
    );
    expect(seen.map(({ x }) => x)).toEqual([[1], [1, 2, 1], [1, 2, 1]]);
  });

  test("removes duplicates with unique: true", async () => {
    const spec = { x: topic<number>({ accumulate: true, unique: true }) };
    const { seen, end } = await runSequence(spec, { x: [1, 1] }, { x: [2, 1] }, { x: 3 });
    expect(seen.map(({ x }) => x)).toEqual([[1], [1, 2]]);
    expect(end.x).toEqual([1, 2, 3]);
  });

  test("returns to its default if nothing was written", async () => {
    const { seen } = await runSequence({ x: topic<number>({ default: () => [] }), log }, {}, { x: 1 }, {}, {});
    expect(seen.map(({ x }) => x)).toEqual([[], [1], []]);
  });
});

describe("barrier", () => {
  test("completes once all names are written and then resets", async () => {
    const { seen } = await runSequence(
      { done: barrier(["b", "a"]) },
      {},
      { done: "b" },
      {},
      { done: "a" },
      { done: "b" },
      {},
      { done: "a" },
      {},
      {},
    );
    expect(seen.map(({ done }) => done)).toEqual([
      undefined,
      ["b"],
      ["b"],
      ["a", "b"],
      ["b"],
      ["b"],
      ["a", "b"],
      undefined,
    ]);
  });

  test("resets to its default", async () => {
    const { seen } = await runSequence(
      { done: barrier(["a"], { default: () => [] }), log },
      {},
      { done: "a" },
      {},
      {},
      {},
    );
    expect(seen.map(({ done }) => done)).toEqual([[], ["a"], [], []]);
  });

  test("accepts two names in one superstep and rejects unknown names", async () => {
    const spec = { done: barrier(["a", "b"]) };
    expect(await runParallel(spec, { done: "a" }, { done: "b" })).toEqual({ done: ["a", "b"] });
    await expect(runParallel(spec, { done: "a" }, { done: "c" })).rejects.toThrow(
      errorWith("InvalidGraph", { channel: "done" }, '"c"', "a, b"),
    );
  });
});

describe("Overwrite", () => {
  const sum = () => Annotation<number>({ reducer: (a, b) => a + b, default: () => 10 });

  test.each([
    ["class", new Overwrite(1)],
    ["plain", { __overwrite__: 1 }],
  ])("replaces the reduced value (%s form)", async (_form, update) => {
    const { end } = await runSequence({ n: sum() }, { n: 5 }, { n: update }, { n: 2 });
    expect(end).toEqual({ n: 3 });
  });

  test("is not recognized in an object with extra keys", async () => {
    const objects = Annotation<object[], object>({ reducer: (all, item) => [...all, item], default: () => [] });
    const { end } = await runSequence({ all: objects }, {}, { all: { __overwrite__: 1, more: true } });
    expect(end).toEqual({ all: [{ __overwrite__: 1, more: true }] });
  });
});

describe("rejects invalid options and names the field", () => {
  const cases: readonly [field: string, make: () => unknown][] = [
    ["Annotation.reducer", () => Annotation({} as never)],
    ["Annotation.reducer", () => Annotation(null as never)],
    ["Annotation.default", () => Annotation({ reducer: () => 1, default: 5 as never })],
    ["topic.unique", () => topic({ unique: "yes" as never })],
    ["topic.accumulate", () => topic({ accumulate: 1 as never })],
    ["topic.default", () => topic({ default: [] as never })],
    ["topic", () => topic(null as never)],
    ["ephemeral.guard", () => ephemeral({ guard: 0 as never })],
    ["untracked.guard", () => untracked({ guard: "x" as never })],
    ["anyValue.default", () => anyValue({ default: 1 as never })],
    ["barrier.names", () => barrier([])],
    ["barrier.names", () => barrier("ab" as never)],
    ["barrier.names", () => barrier([1] as never)],
  ];
  test.each(cases)("%s", (field, make) => {
    expect(make).toThrow(AgentmaticError);
    expect(make).toThrow(expect.objectContaining({ code: "InvalidArgument", details: { field } }));
  });
});

test("a default that throws names graph and channel", async () => {
  const failing = Annotation<number>({
    reducer: (a, b) => a + b,
    default: () => {
      throw new Error("no default today");
    },
  });
  await expect(runSequence({ n: failing }, {}, {})).rejects.toMatchObject({
    code: "InvalidGraph",
    details: { channel: "n" },
    message: mentioning('"graph"', "no default today"),
  });
});

test("fold and rest do not mutate their arguments", () => {
  const frozen = Object.freeze([1, 2]) as readonly number[];
  const accumulating: Channel<readonly number[], number | readonly number[]> = topic<number>({ accumulate: true });
  expect(accumulating.fold!(frozen, [3])).toEqual([1, 2, 3]);
  expect(accumulating.fold!(absent, [])).toBe(absent);
  expect(barrier(["a"]).rest!(Object.freeze(["a"]) as readonly string[])).toBe(absent);
});
