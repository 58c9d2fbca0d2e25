import { expect, test } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";

test.each(["input", undefined])('does not mistake a node named "input" for START (asNode: %s)', async (asNode) => {
  const graph = new StateGraph({ text: Annotation<string>() })
    .addSequence({ input: () => ({ text: "read" }), reply: () => ({}) })
    .addEdge(START, "input")
    .compile({ checkpointer: new MemorySaver(), interruptBefore: ["reply"] });
  const thread = { threadId: "t" };
  await graph.invoke({}, thread);
  await graph.updateState(thread, { text: "edited" }, asNode);
  expect(await graph.getState(thread)).toMatchObject({ values: { text: "edited" }, next: ["reply"] });
});
