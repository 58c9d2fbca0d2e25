/** Checks the ways to define a graph's state, input, output and context. */
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { Annotation } from "../../../../../src/engine/graph/state/channels.ts";
import { StateSchema } from "../../../../../src/engine/graph/state/state-schema.ts";
import { MemorySaver, type Plan, START, StateGraph } from "../../../../../src/mod.ts";
import { errorWith, invalidField } from "../../../../support/error-matchers.ts";

const n = Annotation<number>();
const log = Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });

/** Returns the plan of a one-node graph. */
const planOf = (init: unknown, options?: unknown): Plan =>
  new StateGraph(init as never, options as never)
    .addNode("a", () => undefined)
    .addEdge(START, "a")
    .plan();

describe("the StateGraph constructor", () => {
  const zod = z.object({ n: z.number() });
  const forms: readonly [string, readonly string[], unknown][] = [
    ["channels", ["n", "log"], { n, log }],
    ["a channel called state", ["state"], { state: Annotation<string> }],
    ["a channel object called state", ["state"], { state: n }],
    ["Annotation.Root", ["n", "log"], Annotation.Root({ n, log })],
    ["StateSchema", ["n"], new StateSchema({ n: z.number() })],
    ["a zod object", ["n"], zod],
    ["{ state }", ["n", "log"], { state: { n, log } }],
    ["{ state } with Annotation.Root", ["n", "log"], { state: Annotation.Root({ n, log }) }],
    ["{ state } with a schema", ["n"], { state: zod, input: ["n"], output: ["n"], context: zod }],
  ];
  test.each(forms)("accepts %s", (_name, names, init) => {
    expect([...planOf(init).channels.keys()]).toEqual(names);
  });

  test("accepts input, output and context in either argument", () => {
    const context = z.object({ user: z.string() });
    const asSecondArgument = planOf({ n, log }, { input: ["n"], output: { log }, context });
    const asFirstArgument = planOf({ state: { n, log }, input: ["n"], output: { log }, context });
    for (const plan of [asSecondArgument, asFirstArgument]) {
      expect(plan).toMatchObject({ input: ["n"], output: ["log"] });
      expect(plan.contextSchema).toBe(context);
      expect(plan.inputSchema).toBeUndefined();
    }
  });

  test("takes a context schema as the second argument", () => {
    const context = z.object({ user: z.string() });
    expect(planOf(Annotation.Root({ n }), context).contextSchema).toBe(context);
    // Annotations provide types only, so there is no schema to validate with.
    expect(planOf({ n }, Annotation.Root({ user: Annotation<string> })).contextSchema).toBeUndefined();
  });

  const bad: readonly [field: string, init: unknown, options?: unknown][] = [
    ["state", undefined],
    ["state", null],
    ["state", 5],
    ["state", [n]],
    ["state", { state: undefined }],
    ["state", z.string()],
    ["options", { n }, null],
    ["options", { n }, "x"],
    ["context", { n }, { context: 5 }],
    ["context", { n }, { context: new StateSchema({}) }],
    ["input", { n }, { input: [5] }],
    ["input", { n }, { input: "n" }],
    ["input.x", { n }, { input: ["x"] }],
    ["output.x", { n }, { output: ["x"] }],
    ["input.n", { n }, { input: { n: log } }],
    ["state.n", { n: z.number() }],
    ["state.n", { n: undefined }],
    ["state.n", { n: { kind: "other" } }],
    ["state.n", { n: { kind: "reduce" } }],
    ["state.__n", { __n: n }],
  ];
  test.each(bad)("rejects an invalid %s: %j", (field, init, options) => {
    expect(() => planOf(init, options)).toThrow(
      expect.objectContaining({ code: "InvalidArgument", message: expect.stringContaining(field) }),
    );
  });
});

describe("channels declared only in an input or output", () => {
  function graph() {
    const seen: Record<string, unknown> = {};
    const built = new StateGraph(
      { n, log },
      { input: { question: Annotation<string>, n }, output: { log, answer: Annotation<string> } },
    )
      .addNode(
        "ask",
        (state: object) => {
          seen.ask = state;
          return { secret: "s", n: 1 } as never;
        },
        { input: { question: Annotation<string> } },
      )
      .addNode(
        "tell",
        (state) => {
          seen.tell = state;
          return { answer: `${state.secret}`, log: ["told"] } as never;
        },
        { input: { secret: Annotation<string>, n } },
      )
      .addNode("end", (state) => {
        seen.end = state;
      })
      .addEdge(START, "ask")
      .addEdge("ask", "tell")
      .addEdge("tell", "end")
      .compile({ checkpointer: new MemorySaver() });
    return { seen, built };
  }

  test("are added to the graph but visible only where they are declared", async () => {
    const { seen, built } = graph();
    const result = await built.invoke({ question: "?" } as never, { threadId: "t" });
    expect(seen).toEqual({
      ask: { question: "?" },
      tell: { secret: "s", n: 1 },
      end: { n: 1, log: ["told"] },
    });
    expect(result).toEqual({ log: ["told"], answer: "s" });
    await expect(built.invoke({ log: [] } as never, { threadId: "t" })).rejects.toThrow(invalidField("input.log"));
  });

  test("must have the same kind in every declaration", () => {
    const clash = new StateGraph({ n }).addNode("a", () => ({}), { input: { n: log } }).addEdge(START, "a");
    expect(() => clash.compile({ name: "g" })).toThrow(
      errorWith("InvalidGraph", { graph: "g", node: "a" }, "input.n", "reduce", "last"),
    );
  });
});

test("a node's input schema validates its input", async () => {
  const graph = new StateGraph({ n, log })
    .addNode("a", ({ n: given }) => ({ log: [`${given}`] }), { input: z.object({ n: z.number().max(3).default(2) }) })
    .addEdge(START, "a")
    .compile({ name: "g" });
  expect(await graph.invoke({})).toEqual({ log: ["2"] });
  await expect(graph.invoke({ n: 5 })).rejects.toThrow(errorWith("InvalidArgument", { node: "a", field: "input.n" }));
});
