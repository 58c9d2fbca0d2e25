import { expect, expectTypeOf, it } from "vitest";
import { Agent, Annotation, END, type MessageChunk, type NodeNames, START, StateGraph } from "../../../../src/mod.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";

const createBuilder = () => new StateGraph({ n: Annotation<number>() }).addNode("double", ({ n }) => ({ n: n * 2 }));

it("types chunks by stream mode", async () => {
  const graph = createBuilder().addEdge(START, "double").compile();
  const seen: number[] = [];
  for await (const update of graph.stream({ n: 1 })) seen.push(Number(update.double?.n));
  for await (const state of graph.stream({ n: 2 }, { streamMode: "values" })) seen.push(state.n);
  for await (const [path, mode, data] of graph.stream({ n: 3 }, { streamMode: ["values", "tasks"], subgraphs: true })) {
    expectTypeOf(path).toEqualTypeOf<string[]>();
    if (mode === "values") seen.push(data.n);
    if (mode === "tasks") expect(data.name).toBe("double");
  }
  expect(seen).toEqual([2, 2, 4, 3, 6]);

  const agent = Agent.builder("a")
    .llm(scriptedModel(["Hi"]))
    .build();
  for await (const [chunk, { node }] of agent.stream("Hello", { streamMode: "messages" })) {
    expectTypeOf(chunk).toEqualTypeOf<MessageChunk>();
    expect(node).toBe("agent");
  }
});

it("tracks node names, and rejects unknown ones after checkNodeNames", () => {
  const builder = createBuilder()
    .addNode({ a: () => ({}) })
    .addSequence({ b: () => ({}) });
  expectTypeOf<NodeNames<typeof builder>>().toEqualTypeOf<"double" | "a" | "b">();
  const checked = builder.checkNodeNames().addEdge(START, "double").addEdge("a", END);
  // @ts-expect-error: the name is misspelt
  expect(() => checked.addEdge("dubble", "a").compile()).toThrow(expect.objectContaining({ code: "InvalidGraph" }));
});

it.each([true, false])("still accepts builders that are assembled dynamically (%s)", async (isLeft) => {
  let base = createBuilder();
  base = base.addEdge(START, "double");
  const branched = isLeft ? base.addNode("left", () => ({})) : base.addNode("right", () => ({}));
  const side: string = isLeft ? "left" : "right";
  const graph = branched
    .addEdge(side, "last")
    .addNode("last", ({ n }) => ({ n: n + 1 }))
    .addEdge("double", side);
  expect(await graph.compile().invoke({ n: 1 })).toEqual({ n: 3 });
});
