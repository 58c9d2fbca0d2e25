/** Checks state defined by schemas: defaults, validation of inputs and updates, and error paths. */
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { Overwrite } from "../../../../../src/engine/graph/command.ts";
import {
  parseWithSchema,
  type StandardResult,
  type StandardSchema,
  validate,
} from "../../../../../src/engine/graph/standard-schema.ts";
import { Annotation } from "../../../../../src/engine/graph/state/channels.ts";
import { ephemeral } from "../../../../../src/engine/graph/state/specialized-channels.ts";
import {
  MessagesValue,
  ReducedValue,
  StateSchema,
  UntrackedValue,
} from "../../../../../src/engine/graph/state/state-schema.ts";
import { MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { errorWith, invalidField, mentioning } from "../../../../support/error-matchers.ts";

const Turn = z.object({ role: z.string(), content: z.string() });

/** A graph of one node that returns `update`. */
function graphReturning<I extends StateSchema<never> | ConstructorParameters<typeof StateGraph>[0]>(
  init: I,
  update: unknown,
) {
  return new StateGraph(init as never)
    .addNode("n", () => update as never)
    .addEdge(START, "n")
    .compile({ name: "g" });
}

describe("fields", () => {
  const State = new StateSchema({
    name: z.string(),
    count: z.number().default(0),
    turns: new ReducedValue(
      z.array(Turn).default(() => []),
      { inputSchema: Turn, reducer: (all, turn) => [...all, turn] },
    ),
    biggest: new ReducedValue(z.number(), { reducer: (a, b) => Math.max(a, b) }),
    scratch: new UntrackedValue(z.string()),
    messages: MessagesValue,
    note: ephemeral<string>(),
    plain: Annotation<boolean>,
  });

  test("become channels with fresh defaults for each thread", async () => {
    const seen: unknown[] = [];
    const graph = new StateGraph(State)
      .addNode("n", (state) => {
        seen.push(state.turns);
        return { turns: { role: "user", content: state.name }, biggest: state.count, plain: true };
      })
      .addEdge(START, "n")
      .compile({ checkpointer: new MemorySaver() });
    const first = await graph.invoke({ name: "a" }, { threadId: "1" });
    const second = await graph.invoke({ name: "b", biggest: 5 }, { threadId: "2" });
    expect(first).toEqual({
      name: "a",
      count: 0,
      turns: [{ role: "user", content: "a" }],
      biggest: 0,
      messages: [],
      plain: true,
    });
    expect(second.biggest).toBe(5);
    expect(seen[0]).not.toBe(seen[1]);
  });

  test("a default is the schema's output", () => {
    const channels = new StateSchema({ at: z.string().default("5").transform(Number) }).getChannels();
    expect(channels.at.initial?.()).toBe(5);
  });

  test("optional, required and asynchronous schemas have no default", () => {
    const late = z.string().refine(async (text) => text.length > 0);
    const channels = new StateSchema({ a: z.string().optional(), b: z.any(), c: late, d: z.string() }).getChannels();
    expect(Object.values(channels).map(({ initial }) => initial)).toEqual([undefined, undefined, undefined, undefined]);
  });

  test.each([
    ["state.a", () => new StateSchema({ a: 5 as never }).getChannels()],
    ["state.a", () => new StateGraph(new StateSchema({ a: null as never }))],
    ["StateSchema", () => new StateSchema(undefined as never)],
    ["ReducedValue", () => new ReducedValue({} as never, { reducer: () => 1 })],
    ["ReducedValue.reducer", () => new ReducedValue(z.number(), {} as never)],
    ["ReducedValue.inputSchema", () => new ReducedValue(z.number(), { reducer: (a) => a, inputSchema: 5 as never })],
    ["UntrackedValue", () => new UntrackedValue("x" as never)],
  ])("reject an invalid %s", (field, make) => {
    expect(make).toThrow(expect.objectContaining({ code: "InvalidArgument", details: { field } }));
  });
});

describe("graph input", () => {
  const state = {
    messages: new ReducedValue(z.array(Turn), { inputSchema: z.array(Turn), reducer: (a, b) => [...a, ...b] }),
  };

  test("is rejected with its path if invalid", async () => {
    const messages = [
      { role: "user", content: "a" },
      { role: "user", content: 5 },
    ];
    const saver = new MemorySaver();
    const graph = new StateGraph(new StateSchema(state))
      .addNode("n", () => ({}))
      .addEdge(START, "n")
      .compile({ checkpointer: saver });
    await expect(graph.invoke({ messages } as never, { threadId: "t" })).rejects.toMatchObject({
      code: "InvalidArgument",
      message: expect.stringMatching(/^input\.messages\[1\]\.content: .*expected string/),
      details: { path: "input.messages[1].content" },
    });
  });

  test("is converted by its schemas", async () => {
    const graph = graphReturning(new StateSchema({ n: z.coerce.number(), at: z.string().trim() }), {});
    expect(await graph.invoke({ n: "5", at: " x " })).toEqual({ n: 5, at: "x" });
  });

  test("is validated as a whole by an input schema, including defaults", async () => {
    const graph = new StateGraph({
      state: z.object({ a: z.number().optional(), b: z.number().optional(), c: z.number().optional() }),
      input: z.object({ a: z.number(), b: z.number().default(2) }).refine(({ a, b }) => a < b, "a must be below b"),
    })
      .addNode("n", ({ a, b }) => ({ c: (a ?? 0) + (b ?? 0) }))
      .addEdge(START, "n")
      .compile();
    expect(await graph.invoke({ a: 1 })).toEqual({ a: 1, b: 2, c: 3 });
    await expect(graph.invoke({ a: 5 })).rejects.toThrow(invalidField("input", "a must be below b"));
    await expect(graph.invoke({ c: 5 } as never)).rejects.toThrow(invalidField("input.c"));
    await expect(graph.invoke({} as never)).rejects.toThrow(invalidField("input.a"));
  });

  test.each(["state", "output"])(
    "is the only place for object refinements, so a refined %s schema is rejected",
    (field) => {
      const plain = z.object({ a: z.number(), b: z.number().refine((b) => b > 0) });
      expect(() => graphReturning({ state: plain, [field]: plain } as never, {})).not.toThrow();
      expect(() => graphReturning({ state: plain, [field]: plain.refine(({ a, b }) => a < b) } as never, {})).toThrow(
        expect.objectContaining({ code: "InvalidArgument", message: expect.stringMatching(`^${field}: .*refine`) }),
      );
    },
  );
});

describe("a node's update", () => {
  const State = new StateSchema({
    messages: new ReducedValue(
      z.array(Turn).default(() => []),
      {
        inputSchema: z.array(Turn),
        reducer: (a, b) => [...a, ...b],
      },
    ),
    n: z.number().default(0),
  });

  test("is rejected with the graph, node and path if invalid", async () => {
    const bad = { messages: [{ role: "a", content: "b" }, {}, {}, { role: "a", content: 1 }].slice(3) };
    await expect(graphReturning(State, bad).invoke({})).rejects.toMatchObject({
      code: "NodeFailed",
      message: mentioning('"g"', "messages[0].content", "expected string"),
      details: { node: "n", channel: "messages", path: "messages[0].content" },
    });
  });

  test("is converted, and checked before the state is touched", async () => {
    const graph = graphReturning(new StateSchema({ n: z.coerce.number() }), { n: "7" });
    expect(await graph.invoke({})).toEqual({ n: 7 });
    await expect(graphReturning(State, { n: "7" }).invoke({ n: 1 })).rejects.toThrow(
      errorWith("NodeFailed", { node: "n", path: "n" }),
    );
  });

  test("replaces the reduced value if it is an Overwrite", async () => {
    const graph = graphReturning(State, { messages: new Overwrite([{ role: "r", content: "only" }]) });
    const { messages } = (await graph.invoke({ messages: [{ role: "a", content: "b" }] })) as never;
    expect(messages).toEqual([{ role: "r", content: "only" }]);
  });

  test("is validated by asynchronous schemas", async () => {
    const slow = z.string().refine(async (text) => text === "good", "is not good");
    expect(await graphReturning(new StateSchema({ s: slow }), { s: "good" }).invoke({})).toEqual({ s: "good" });
    await expect(graphReturning(new StateSchema({ s: slow }), { s: "bad" }).invoke({})).rejects.toThrow(
      errorWith("NodeFailed", { node: "n", path: "s" }, "is not good"),
    );
  });
});

describe("an object schema as state", () => {
  test("from zod yields a separately validated channel per key", async () => {
    const Shape = z.object({ a: z.string(), n: z.number().default(3), deep: z.object({ x: z.number() }).optional() });
    const graph = new StateGraph(Shape)
      .addNode("n", ({ n }) => ({ n: n + 1 }))
      .addEdge(START, "n")
      .compile();
    expect(await graph.invoke({ a: "x" })).toEqual({ a: "x", n: 4 });
    await expect(graph.invoke({ deep: { x: "1" } } as never)).rejects.toThrow(invalidField("input.deep.x"));
    await expect(graph.invoke({ b: 1 } as never)).rejects.toThrow(invalidField("input.b"));
  });

  test("with valibot-style entries yields a channel per entry", () => {
    const schema = { ...fakeSchema(() => ({ value: {} })), entries: { a: z.string(), b: z.number().default(1) } };
    const graph = new StateGraph(schema).addNode("n", () => ({})).addEdge(START, "n");
    expect([...graph.plan().channels.keys()]).toEqual(["a", "b"]);
    expect(graph.plan().channels.get("b")?.initial?.()).toBe(1);
  });

  test("with JSON Schema support yields a channel per property", async () => {
    const schema = fakeSchemaWithJson({ a: { type: "string" }, n: { type: "number", default: 2 } }, (value) => {
      const { a, n } = value as { a?: unknown; n?: unknown };
      const issues = [
        ...(typeof a === "string" ? [] : [{ message: "expected text", path: ["a"] }]),
        ...(typeof n === "number" ? [] : [{ message: "expected a number", path: [{ key: "n" }] }]),
      ];
      return issues.length > 0 ? { issues } : { value };
    });
    const graph = graphReturning(schema, { a: "b" });
    expect(await graph.invoke({})).toEqual({ a: "b", n: 2 });
    await expect(graph.invoke({ n: "x" })).rejects.toThrow(invalidField("input.n", "expected a number"));
    await expect(graphReturning(schema, { a: 5 }).invoke({})).rejects.toThrow(
      errorWith("NodeFailed", { node: "n", path: "a" }, "expected text"),
    );
  });

  test("without discoverable fields is rejected with a hint to use StateSchema", () => {
    const make = () => new StateGraph(fakeSchema(() => ({ value: {} })));
    expect(make).toThrow(expect.objectContaining({ code: "InvalidArgument", details: { field: "state" } }));
    expect(make).toThrow(invalidField("state", "StateSchema"));
    expect(() => new StateGraph(z.record(z.string(), z.number()))).toThrow(invalidField("state", "StateSchema"));
  });
});

describe("a schema that misbehaves", () => {
  test.each([
    [
      "throws",
      () => {
        throw new Error("boom");
      },
      errorWith("InvalidArgument", {}, "place.x", "boom"),
    ],
    ["returns nothing", () => undefined as never, errorWith("InvalidArgument", {}, "place.x", "validate()")],
    ["returns an empty issue list", () => ({ issues: [] }), invalidField("place.x")],
  ] as const)("causes an InvalidArgument error if it %s", (_what, check, error) => {
    expect(() => parseWithSchema(fakeSchema(check), 1, "place.x")).toThrow(error);
  });

  test("causes an InvalidArgument error if it rejects", async () => {
    const schema = fakeSchema(async () => {
      throw new Error("late");
    });
    await expect(parseWithSchema(schema, 1, "x")).rejects.toThrow(errorWith("InvalidArgument", {}, "x:", "late"));
  });

  test("has only its first ten issues reported, with a count of the rest", () => {
    const issues = Array.from({ length: 13 }, (_, index) => ({ message: "no", path: [index] }));
    expect(() =>
      parseWithSchema(
        fakeSchema(() => ({ issues })),
        1,
        "x",
      ),
    ).toThrow(/^x\[0\]: no; .*x\[9\]: no\D+3\D*$/);
  });
});

test("validates synchronously if the schema is synchronous", async () => {
  expect(parseWithSchema(z.coerce.number(), "5", "x")).toBe(5);
  expect(
    parseWithSchema(
      fakeSchema(async () => ({ value: 6 })),
      "5",
      "x",
    ),
  ).toBeInstanceOf(Promise);
  expect(await validate(z.number(), 5)).toBe(5);
});

function fakeSchema(
  check: (value: unknown) => StandardResult<unknown> | Promise<StandardResult<unknown>>,
): StandardSchema {
  return { "~standard": { version: 1, vendor: "fake", validate: check } };
}

function fakeSchemaWithJson(properties: object, check: (value: unknown) => StandardResult<unknown>): StandardSchema {
  const jsonSchema = { input: () => ({ type: "object", properties }) };
  return { "~standard": { ...fakeSchema(check)["~standard"], jsonSchema } };
}
