/** The `subgraphs` node option declares the graphs that a node's function calls, so that they can be inspected. */
import { expect, test } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { errorWith } from "../../../../support/error-matchers.ts";

const inner = (name: string, node = "ask") =>
  new StateGraph({ given: Annotation<string> })
    .addNode(node, ({ given }, context) => ({ given: `${given}, ${context.interrupt("sure?")}` }))
    .addEdge(START, node)
    .compile({ name });

const outer = (called: unknown) =>
  new StateGraph({ all: Annotation<string> })
    .addNode(
      "call",
      async (_state, context) => {
        const { given } = (await context.invoke(inner("inner"), { given: "x" })) as { given: string };
        return { all: `<${given}>` };
      },
      called === undefined ? {} : { subgraphs: called as never },
    )
    .addEdge(START, "call");

test("exposes the state of a declared subgraph", async () => {
  const graph = outer([inner("inner")]).compile({ checkpointer: new MemorySaver() });
  await graph.invoke({}, { threadId: "t" });
  const [task] = (await graph.getState({ threadId: "t" }, { subgraphs: true }))!.tasks;
  expect(task?.state).toMatchObject({ values: { given: "x" }, next: ["ask"] });
});

test("includes a declared subgraph in the version", () => {
  const versions = [[inner("inner")], [inner("other")], [inner("inner", "tell")], [], undefined].map(
    (called) => outer(called).compile({ name: "outer" }).plan.version,
  );
  expect(new Set(versions).size).toBe(4);
  expect(versions[3]).toBe(versions[4]);
});

test("rejects anything but a list of at most one graph", () => {
  for (const called of [{}, [() => 1], [inner("a"), inner("b")]]) {
    expect(() => outer(called)).toThrow(errorWith("InvalidGraph", { node: "call" }, "subgraphs"));
  }
});
