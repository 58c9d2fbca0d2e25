/** Validation of state, input and context with Zod 4 schemas. */
import { describe, expect, it } from "vitest";
import { z } from "zod";
import {
  type AgentmaticError,
  Annotation,
  Command,
  MemorySaver,
  Overwrite,
  ReducedValue,
  START,
  StateGraph,
  StateSchema,
} from "../../../../src/mod.ts";
import { errorWith, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { checkpointerModes, listChannel, thread } from "../helpers.ts";

const Order = z.object({
  items: z.array(z.object({ sku: z.string(), count: z.number().int().positive() })),
  note: z.string().default("none"),
});

/** "Invalid input" is Zod's own text for a value of the wrong type. */
const zodTypeError = (...identifiers: string[]) => ({ message: mentioning("Invalid input", ...identifiers) });

describe.each(checkpointerModes)("$mode", ({ compileOptions }) => {
  it("accepts a Zod object as the state and applies its defaults", async () => {
    const graph = new StateGraph(Order)
      .addNode("count", ({ items, note }) => ({ note: `${note}: ${items.length}` }))
      .addEdge(START, "count")
      .compile(compileOptions());
    const end = await graph.invoke({ items: [{ sku: "a", count: 1 }] }, thread);
    expect(end).toEqual({ items: [{ sku: "a", count: 1 }], note: "none: 1" });
  });

  it("rejects invalid input with its path before any node runs", async () => {
    let ran = false;
    const graph = new StateGraph(Order)
      .addNode("count", () => {
        ran = true;
      })
      .addEdge(START, "count")
      .compile({ name: "order", ...compileOptions() });
    const items = [
      { sku: "a", count: 1 },
      { sku: "b", count: -1 },
    ];
    await expect(graph.invoke({ items }, thread)).rejects.toThrow(
      invalidField("input.items[1].count", "input.items[1].count"),
    );
    expect(ran).toBe(false);
  });

  it("rejects an invalid node result with graph, node and path", async () => {
    const graph = new StateGraph(Order)
      .addNode("fill", () => ({ items: [{ sku: "a", count: "two" as unknown as number }] }))
      .addEdge(START, "fill")
      .compile({ name: "order", ...compileOptions() });
    const error = await graph.invoke({ items: [] }, thread).catch((thrown: AgentmaticError) => thrown);
    expect(error).toMatchObject({
      code: "NodeFailed",
      message: mentioning("order", "fill", "items[0].count"),
      details: { node: "fill", channel: "items" },
    });
  });

  it("applies schema transforms to input and node results", async () => {
    const seen: unknown[] = [];
    const graph = new StateGraph(z.object({ name: z.string().trim(), age: z.coerce.number().optional() }))
      .addNode("see", (state) => {
        seen.push(state);
        return { name: "  Bob " };
      })
      .addEdge(START, "see")
      .compile(compileOptions());
    expect(await graph.invoke({ name: " Ada ", age: "36" }, thread)).toEqual({ name: "Bob", age: 36 });
    expect(seen).toEqual([{ name: "Ada", age: 36 }]);
  });

  it("validates updates to a ReducedValue with its inputSchema", async () => {
    const State = new StateSchema({
      total: new ReducedValue(z.number().default(0), {
        inputSchema: z.string(),
        reducer: (sum, text: string) => sum + Number(text),
      }),
    });
    const make = (update: unknown) =>
      new StateGraph(State)
        .addNode("add", () => ({ total: update as string }))
        .addEdge(START, "add")
        .compile({ name: "sum", ...compileOptions() });
    expect(await make("2").invoke({ total: "40" }, thread)).toEqual({ total: 42 });
    await expect(make(2).invoke({ total: "40" }, thread)).rejects.toMatchObject({
      code: "NodeFailed",
      message: mentioning("sum", "add", "total"),
    });
  });

  it("restricts input and output to their schemas", async () => {
    const graph = new StateGraph({
      state: z.object({ question: z.string(), draft: z.string(), answer: z.string() }),
      input: z.object({ question: z.string().min(3) }),
      output: ["answer"],
    })
      .addNode("draft", ({ question }) => ({ draft: `about ${question}` }))
      .addNode("answer", ({ draft }) => ({ answer: draft.toUpperCase() }))
      .addEdge(START, "draft")
      .addEdge("draft", "answer")
      .compile(compileOptions());
    expect(await graph.invoke({ question: "tea" }, thread)).toEqual({ answer: "ABOUT TEA" });
    await expect(graph.invoke({ question: "?" }, thread)).rejects.toThrow(invalidField("input.question"));
    await expect(graph.invoke({ question: "tea", draft: "x" } as never, thread)).rejects.toThrow(
      invalidField("input.draft"),
    );
  });

  it("selects a node's input by channel names or by a validating schema", async () => {
    const seen: unknown[] = [];
    const graph = new StateGraph({ city: Annotation<string>(), days: Annotation<number>(), log: listChannel() })
      .addNode("names", (state) => void seen.push(state), { input: ["city"] })
      .addNode("schema", (state) => void seen.push(state), { input: z.object({ days: z.number().max(7) }) })
      .addEdge(START, "names")
      .addEdge("names", "schema")
      .compile({ name: "trip", ...compileOptions() });
    await graph.invoke({ city: "Rome", days: 3 }, thread);
    expect(seen).toEqual([{ city: "Rome" }, { days: 3 }]);
    await expect(graph.invoke({ city: "Rome", days: 9 }, thread)).rejects.toMatchObject({
      code: "InvalidArgument",
      message: mentioning("trip", "schema", "input.days"),
    });
  });

  it("validates the context and applies its defaults", async () => {
    const graph = new StateGraph(
      { log: listChannel() },
      { context: z.object({ user: z.string(), model: z.string().default("small") }) },
    )
      .addNode("see", (_state, ctx) => ({ log: [ctx.context.user, ctx.context.model] }))
      .addEdge(START, "see")
      .compile(compileOptions());
    expect((await graph.invoke({}, { ...thread, context: { user: "ann" } })).log).toEqual(["ann", "small"]);
    await expect(graph.invoke({}, { ...thread, context: { user: 5 } as never })).rejects.toThrow(
      invalidField("context.user", "context.user"),
    );
    await expect(graph.invoke({}, thread)).rejects.toThrow(invalidField("context.user"));
  });

  it("keeps configurable keys that are not in the context schema", async () => {
    const graph = new StateGraph({ log: listChannel() }, { context: z.object({ user: z.string() }) })
      .addNode("see", (_state, { configurable }) => ({ log: [`${configurable.user} of ${configurable.tenant}`] }))
      .addEdge(START, "see")
      .compile(compileOptions());
    const config = { context: { user: "ann" }, configurable: { thread_id: "c", tenant: "acme" } };
    expect((await graph.invoke({}, config)).log).toEqual(["ann of acme"]);
  });
});

it("validates updateState as a node and as input, including Overwrite", async () => {
  const graph = new StateGraph(z.object({ count: z.number().default(0) }))
    .addNode("add", ({ count }) => ({ count: count + 1 }))
    .addEdge(START, "add")
    .compile({ checkpointer: new MemorySaver() });
  for (const node of [undefined, START, "add"]) {
    for (const count of ["two", new Overwrite("two")]) {
      await expect(graph.updateState(thread, { count: count as never }, node)).rejects.toMatchObject(
        zodTypeError("count"),
      );
    }
  }
  await graph.updateState(thread, { count: 2 }, START);
  expect(await graph.invoke(null, thread)).toEqual({ count: 3 });
});

it("validates an Overwrite of a ReducedValue with the value schema, from every source", async () => {
  const tags = new ReducedValue(z.array(z.string()).default([]), {
    inputSchema: z.string(),
    reducer: (all, tag) => [...all, tag],
  });
  const build = (value: unknown) =>
    new StateGraph(new StateSchema({ tags }))
      .addNode("a", () => ({ tags: new Overwrite(value as string[]) }))
      .addEdge(START, "a")
      .compile({ name: "g", checkpointer: new MemorySaver() });
  await expect(build("new").invoke({}, thread)).rejects.toMatchObject({
    ...zodTypeError("g", "tags"),
    details: { node: "a" },
  });
  await expect(build([5]).invoke({}, thread)).rejects.toMatchObject({
    ...zodTypeError("tags[0]"),
    details: { node: "a" },
  });
  const graph = build(["new"]);
  const bad = { tags: new Overwrite([5 as never]) };
  await expect(graph.invoke(bad, thread)).rejects.toMatchObject(zodTypeError("input.tags[0]"));
  expect((await graph.invoke({ tags: "in" }, thread)).tags).toEqual(["new"]);
  await expect(graph.updateState(thread, bad, "a")).rejects.toMatchObject(zodTypeError("tags[0]"));
  await expect(graph.invoke(new Command({ update: bad }), thread)).rejects.toThrow(
    invalidField("input.update.tags[0]"),
  );
});

it("leaves the thread unchanged and resumable after an invalid update", async () => {
  let count: unknown = "two";
  const graph = new StateGraph(Order)
    .addNode("fill", () => ({ items: [{ sku: "a", count: count as number }] }))
    .addEdge(START, "fill")
    .compile({ checkpointer: new MemorySaver() });
  await expect(graph.invoke({ items: [] }, thread)).rejects.toThrow(
    errorWith("NodeFailed", { field: "items[0].count" }),
  );
  expect((await graph.getState(thread))?.values.items).toEqual([]);
  count = 2;
  expect((await graph.invoke(null, thread)).items).toEqual([{ sku: "a", count: 2 }]);
});
