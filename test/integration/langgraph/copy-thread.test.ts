import { Annotation, END, START, StateGraph } from "@langchain/langgraph";
import { expect, test } from "vitest";
import { AgentmaticSaver } from "../../../adapters/langgraph/mod.ts";
import { MemorySaver } from "../../../src/mod.ts";

test("copies a pruned thread whose list exceeds the value size limit, without listing pruned checkpoints", {
  timeout: 60_000,
}, async () => {
  const checkpointer = new AgentmaticSaver(new MemorySaver());
  const log = Annotation<string[], string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] });
  const graph = new StateGraph(Annotation.Root({ log }))
    .addNode("add", ({ log: all }) => ({ log: [`${all.length}${"x".repeat(1024 * 1024)}`] }))
    .addEdge(START, "add")
    .addConditionalEdges("add", ({ log: all }) => (all.length < 20 ? "add" : END), ["add", END])
    .compile({ checkpointer });
  const source = { configurable: { thread_id: "one" } };
  const copy = { configurable: { thread_id: "two" } };
  await graph.invoke({ log: [] }, { ...source, recursionLimit: 100 });
  await checkpointer.prune(["one"]);
  await checkpointer.copyThread("one", "two");
  expect((await graph.getState(copy)).values).toEqual((await graph.getState(source)).values);
  let listed = 0;
  for await (const _tuple of checkpointer.list(copy)) listed++;
  expect(listed).toBe(1);
  await checkpointer.prune(["two"]);
  expect((await graph.getState(copy)).values).toEqual((await graph.getState(source)).values);
});
