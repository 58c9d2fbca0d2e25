/** Checks how the builder turns nodes, edges and policies into a plan. */
import { describe, expect, test } from "vitest";
import type { GraphBuilder } from "../../../../src/engine/graph/graph-builder.ts";
import type { NodeOptions } from "../../../../src/engine/graph/node-options.ts";
import { Annotation } from "../../../../src/engine/graph/state/channels.ts";
import { END, InMemoryCache, type Migrate, type Plan, START, StateGraph } from "../../../../src/mod.ts";
import { errorWith, invalidBecause, invalidField, type Mention } from "../../../support/error-matchers.ts";

const state = { log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) };
const logNode = (text: string) => () => ({ log: [text] });
const invalidNode = (node: string, ...mentions: Mention[]) => errorWith("InvalidGraph", { node }, ...mentions);
const builder = () => new StateGraph(state);

const edgesOf = (plan: Plan) => Object.fromEntries([...plan.nodes].map(([name, { edges }]) => [name, edges]));

describe("addNode", () => {
  test("accepts a single node, a record or a list", async () => {
    const graph = builder()
      .addNode("a", logNode("a"))
      .addNode({ b: logNode("b"), c: logNode("c") })
      .addNode([
        ["d", logNode("d")],
        ["e", logNode("e"), { defer: true, metadata: { of: "list" } }],
      ])
      .addEdge(START, "a");
    for (const [from, to] of ["ab", "bc", "cd", "de"].map((pair) => [...pair])) graph.addEdge(from!, to!);
    expect(await graph.compile().invoke({})).toEqual({ log: ["a", "b", "c", "d", "e"] });
    expect(graph.plan().nodes.get("e")).toMatchObject({ defer: true, metadata: { of: "list" } });
  });

  test("accepts a compiled graph", async () => {
    const inner = builder().addNode("x", logNode("x")).addEdge(START, "x").compile({ name: "inner" });
    const outer = builder()
      .addNode("sub", inner, { metadata: { a: 1 } })
      .addEdge(START, "sub");
    const node = outer.plan().nodes.get("sub");
    expect(node?.subgraph).toEqual({ plan: inner.plan, state: "call" });
    expect(() => node?.run({} as never, {} as never)).toThrow(expect.objectContaining({ code: "Internal" }));
    expect(await outer.compile().invoke({})).toEqual({ log: ["x"] });
  });

  const invalidCases: readonly [string, Error, (graph: GraphBuilder<typeof state>) => unknown][] = [
    ["an empty name", invalidNode(""), (graph) => graph.addNode("", logNode("a"))],
    ["a numeric name", invalidNode("5"), (graph) => graph.addNode(5 as never, logNode("a"))],
    ["the name START", invalidNode(START), (graph) => graph.addNode(START, logNode("a"))],
    ["the name END", invalidNode(END), (graph) => graph.addNode(END, logNode("a"))],
    ["a name with a pipe", invalidNode("a|b"), (graph) => graph.addNode("a|b", logNode("a"))],
    ["a name with a colon", invalidNode("a:b"), (graph) => graph.addNode("a:b", logNode("a"))],
    [
      "a duplicate name",
      errorWith("InvalidGraph", { node: "a", reason: "duplicate" }),
      (graph) => graph.addNode("a", logNode("a")).addNode("a", logNode("a")),
    ],
    [
      "an object as a node",
      errorWith("InvalidGraph", { node: "a", reason: "not-runnable" }),
      (graph) => graph.addNode("a", {} as never),
    ],
    ["an uncompiled graph", invalidNode("a", "compile()"), (graph) => graph.addNode("a", builder() as never)],
    [
      "a malformed plan",
      errorWith("InvalidGraph", { node: "a", reason: "not-runnable" }),
      (graph) => graph.addNode("a", { plan: {}, subgraphState: "call" } as never),
    ],
    [
      "non-object options",
      errorWith("InvalidGraph", { node: "a", field: "options" }),
      (graph) => graph.addNode("a", logNode("a"), 5 as never),
    ],
    ["an empty record", invalidBecause("addNode", "empty"), (graph) => graph.addNode({})],
    [
      "a list of bare functions",
      invalidBecause("addNode", "malformed-entry"),
      (graph) => graph.addNode([logNode("a")] as never),
    ],
    [
      "a numeric input channel",
      errorWith("InvalidGraph", { node: "a", field: "input", reason: "not-channel-names" }),
      (graph) => graph.addNode("a", logNode("a"), { input: [1] as never }),
    ],
    [
      "a number as input",
      errorWith("InvalidGraph", { node: "a", field: "input" }, "StateSchema"),
      (graph) => graph.addNode("a", logNode("a"), { input: 5 as never }),
    ],
  ];
  test.each(invalidCases)("rejects %s", (_name, error, build) => {
    expect(() => build(builder())).toThrow(error);
  });
});

describe("rejects invalid node options and names the node and field", () => {
  const invalidCases: readonly [field: string, options: object][] = [
    ["ends", { ends: "a" }],
    ["ends", { ends: [1] }],
    ["writes", { writes: 5 }],
    ["defer", { defer: "yes" }],
    ["metadata", { metadata: 5 }],
    ["retryPolicy", { retryPolicy: 5 }],
    ["retryPolicy.maxAttempts", { retryPolicy: { maxAttempts: 0 } }],
    ["retryPolicy.maxAttempts", { retryPolicy: [{ maxAttempts: 2 }, { maxAttempts: 1.5 }] }],
    ["retryPolicy.initialInterval", { retryPolicy: { initialInterval: -1 } }],
    ["retryPolicy.backoffFactor", { retryPolicy: { backoffFactor: Number.NaN } }],
    ["retryPolicy.retryOn", { retryPolicy: { retryOn: "always" } }],
    ["timeout", { timeout: 0 }],
    ["timeout", { timeout: "5s" }],
    ["timeout.idleTimeout", { timeout: { idleTimeout: -5 } }],
    ["timeout.runTimeout", { timeout: { runTimeout: Number.POSITIVE_INFINITY } }],
    ["cachePolicy.ttl", { cachePolicy: { ttl: 0 } }],
    ["cachePolicy", { cachePolicy: "yes" }],
    ["circuitBreaker", { circuitBreaker: 5 }],
    ["errorHandler", { errorHandler: "later" }],
  ];
  test.each(invalidCases)("%s: %j", (field, options) => {
    expect(() => builder().addNode("mine", logNode("a"), options as never)).toThrow(invalidNode("mine", field));
  });
});

describe("setNodeDefaults", () => {
  const handler: NodeOptions<typeof state>["errorHandler"] = () => ({ log: ["handled"] });
  const nodeHandler: NodeOptions<typeof state>["errorHandler"] = () => ({ log: ["own"] });

  test("applies to nodes without their own policy, regardless of call order", () => {
    const { nodes } = builder()
      .addNode("a", logNode("a"))
      .setNodeDefaults({ retryPolicy: { maxAttempts: 2 }, cachePolicy: true, timeout: 5 })
      .addNode("b", logNode("b"), {
        retryPolicy: [],
        cachePolicy: false,
        timeout: { idleTimeout: 1 },
        errorHandler: nodeHandler,
      })
      .addNode("c", logNode("c"), { cachePolicy: { ttl: 1 } })
      .setNodeDefaults({ errorHandler: handler, timeout: 7 })
      .addEdge(START, "a")
      .addEdge("a", "b")
      .addEdge("b", "c")
      .plan();
    expect(nodes.get("a")).toMatchObject({
      retry: [{ maxAttempts: 2 }],
      cache: {},
      timeout: { runTimeout: 7 },
      onError: handler,
    });
    expect(nodes.get("b")).toMatchObject({ retry: [], timeout: { idleTimeout: 1 }, onError: nodeHandler });
    expect(nodes.get("b")).not.toHaveProperty("cache");
    expect(nodes.get("c")).toMatchObject({ cache: { ttl: 1 }, onError: handler });
  });

  test("rejects an invalid default and names the field", () => {
    expect(() => builder().setNodeDefaults({ timeout: -1 })).toThrow(
      errorWith("InvalidGraph", { node: "*", field: "timeout" }, "timeout"),
    );
    expect(() => builder().setNodeDefaults(null as never)).toThrow(invalidField("setNodeDefaults"));
  });

  test("does not apply to the nodes of subgraphs", async () => {
    let attempts = 0;
    const inner = builder()
      .addNode("x", () => {
        attempts++;
        throw new Error("no");
      })
      .addEdge(START, "x")
      .compile();
    const graph = builder()
      .addNode("sub", inner)
      .addEdge(START, "sub")
      .setNodeDefaults({ errorHandler: handler })
      .compile();
    expect(await graph.invoke({})).toEqual({ log: ["handled"] });
    expect(attempts).toBe(1);
  });
});

describe("edges", () => {
  test("addSequence chains nodes", async () => {
    const graph = builder()
      .addSequence([
        ["a", logNode("a")],
        ["b", logNode("b"), { metadata: { second: true } }],
      ])
      .addSequence({ c: logNode("c"), d: logNode("d") })
      .addEdge(START, "a")
      .addEdge("b", "c");
    expect(edgesOf(graph.plan())).toEqual({ a: ["b"], b: ["c"], c: ["d"], d: [] });
    expect(await graph.compile().invoke({})).toEqual({ log: ["a", "b", "c", "d"] });
  });

  test("a join fires after all its sources finish, and duplicates are merged", async () => {
    const graph = builder()
      .addNode({ a: logNode("a"), b: logNode("b"), c: logNode("c"), end: logNode("end") })
      .addEdge(START, "a")
      .addEdge(START, "b")
      .addEdge("b", "c")
      .addEdge(["a", "c"], "end")
      .addEdge(["c", "a", "c"], "end");
    expect(graph.plan().joins).toEqual([{ sources: ["a", "c"], target: "end", key: "a+c>end" }]);
    expect(await graph.compile().invoke({})).toEqual({ log: ["a", "b", "c", "end"] });
  });

  test("a join with one source becomes an edge", () => {
    const plan = builder()
      .addNode({ a: logNode("a"), b: logNode("b") })
      .addEdge(START, "a")
      .addEdge(["a"], "b")
      .plan();
    expect(edgesOf(plan)).toEqual({ a: ["b"], b: [] });
    expect(plan.joins).toEqual([]);
  });

  test("join keys stay distinct if node names contain separators", () => {
    const graph = builder().addNode({
      "a+b": logNode("1"),
      c: logNode("2"),
      a: logNode("3"),
      "b+c": logNode("4"),
      "t>": logNode("5"),
    });
    for (const name of ["a+b", "c", "a", "b+c"]) graph.addEdge(START, name);
    const { joins } = graph.addEdge(["a+b", "c"], "t>").addEdge(["a", "b+c"], "t>").plan();
    expect(new Set(joins.map(({ key }) => key)).size).toBe(2);
  });

  test("conditional edges accept both call forms, target lists, target maps and boolean keys", async () => {
    const graph = builder()
      .addNode({ a: logNode("a"), b: logNode("b"), c: logNode("c"), d: logNode("d") })
      .setConditionalEntryPoint(() => true, { true: "a", false: END })
      .addConditionalEdges({ source: "a", path: () => "go", pathMap: { go: "b" } })
      .addConditionalEdges({ source: "b", path: async () => ["c"], pathMap: ["c", "d"] })
      .addConditionalEdges("c", () => [1], { 1: "d" })
      .setFinishPoint("d")
      .compile();
    expect(await graph.invoke({})).toEqual({ log: ["a", "b", "c", "d"] });
  });

  const invalidCases: readonly [string, Error, (graph: GraphBuilder<typeof state>) => unknown][] = [
    ["a numeric source", invalidField("from"), (graph) => graph.addEdge(5 as never, "a")],
    ["a numeric join source", invalidField("from"), (graph) => graph.addEdge(["a", 5] as never, "a")],
    ["a missing target", invalidField("to"), (graph) => graph.addEdge("a", undefined as never)],
    ["a missing source", invalidField("source"), (graph) => graph.addConditionalEdges(undefined as never, () => "a")],
    [
      "a string as a router",
      errorWith("InvalidGraph", { node: "a", field: "path" }),
      (graph) => graph.addConditionalEdges("a", "b" as never),
    ],
    [
      "a numeric target",
      errorWith("InvalidGraph", { node: "a", field: "targets" }),
      (graph) => graph.addConditionalEdges("a", () => "b", [5] as never),
    ],
    [
      "a string as targets",
      errorWith("InvalidGraph", { node: "a", field: "targets" }),
      (graph) => graph.addConditionalEdges("a", () => "b", "b" as never),
    ],
    ["an empty sequence", invalidBecause("addSequence", "empty"), (graph) => graph.addSequence([])],
    [
      "a missing sequence",
      invalidBecause("addSequence", "not-a-collection"),
      (graph) => graph.addSequence(undefined as never),
    ],
  ];
  test.each(invalidCases)("rejects %s", (_name, error, build) => {
    expect(() => build(builder())).toThrow(error);
  });
});

describe("compile options", () => {
  const graph = () => builder().addNode("a", logNode("a")).addEdge(START, "a");

  test("are copied to the plan", () => {
    const migrate: Migrate = (stored) => stored;
    const cache = new InMemoryCache();
    const when = () => false;
    const plan = graph().plan({
      name: "g",
      version: "7",
      interruptBefore: "*",
      interruptAfter: ["*"],
      interruptBeforeWhen: when,
      interruptAfterWhen: when,
      maxSteps: 5,
      maxConcurrency: 2,
      fanOutMax: 3,
      migrate,
      cache,
    });
    expect(plan).toMatchObject({ name: "g", version: "7", maxSteps: 5, maxConcurrency: 2, fanOutMax: 3 });
    expect([...plan.interruptBefore, ...plan.interruptAfter]).toEqual(["a", "a"]);
    expect([plan.migrate, plan.cache, plan.interruptBeforeWhen, plan.interruptAfterWhen]).toEqual([
      migrate,
      cache,
      when,
      when,
    ]);
    expect(graph().plan()).toMatchObject({ name: "graph", maxSteps: 25, fanOutMax: 10_000 });
  });

  const invalidCases: readonly [field: string, options: object][] = [
    ["name", { name: "" }],
    ["version", { version: 5 }],
    ["versionSalt", { versionSalt: 5 }],
    ["interruptBefore", { interruptBefore: "a" }],
    ["interruptAfterWhen", { interruptAfterWhen: "a" }],
    ["migrate", { migrate: {} }],
    ["cache", { cache: {} }],
    ["maxSteps", { maxSteps: 0 }],
    ["maxSteps", { maxSteps: Number.NaN }],
    ["maxConcurrency", { maxConcurrency: 1.5 }],
    ["fanOutMax", { fanOutMax: 1e9 }],
  ];
  test.each(invalidCases)("reject an invalid %s: %j", (field, options) => {
    expect(() => graph().plan(options as never)).toThrow(
      expect.objectContaining({ code: "InvalidArgument", details: { field } }),
    );
  });
});

test("later builder calls do not change an existing plan", () => {
  const graph = builder().addNode("a", logNode("a")).addEdge(START, "a");
  const plan = graph.plan();
  graph.addNode("b", logNode("b")).addEdge("a", "b");
  expect([[...plan.nodes.keys()], plan.nodes.get("a")?.edges]).toEqual([["a"], []]);
});
