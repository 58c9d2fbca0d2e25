import { expect, test } from "vitest";
import { Annotation, Command, MemorySaver, Send, START, StateGraph } from "../../../../../src/mod.ts";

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

const thread = { threadId: "t" };
const createChain = () =>
  new StateGraph({ n: Annotation<unknown>() })
    .addSequence({ a: () => ({ n: 0 }), b: (_, ctx) => ({ n: ctx.interrupt("?") }), c: () => ({}) })
    .addEdge(START, "a")
    .compile({ checkpointer: new MemorySaver() });

test.each([
  [undefined, "b"],
  ["b", "c"],
  [START, "a"],
])("later updates and copies keep the writer of an update as %s", async (asNode, next) => {
  const graph = createChain();
  await graph.invoke({}, thread);
  await graph.updateState(thread, { n: 1 }, asNode);
  for (const values of [{ n: 2 }, null, { n: 3 }]) await graph.updateState(thread, values);
  expect(await graph.getState(thread)).toMatchObject({ values: { n: 3 }, next: [next] });
});

test("a fork keeps the writer of its source", async () => {
  const graph = createChain();
  await graph.invoke({}, thread);
  const { config } = (await graph.getState(thread))!;
  await graph.invoke(new Command({ resume: 1 }), thread);
  await graph.invoke(null, config);
  await graph.updateState(thread, { n: 2 });
  expect(await graph.getState(thread)).toMatchObject({ values: { n: 2 }, next: ["b"] });
});

test("serialization errors give the path within the caller's argument", async () => {
  const graph = createChain();
  const bad = { n: () => {} };
  const calls: [string, () => Promise<unknown>][] = [
    ["values.n", () => graph.updateState(thread, bad)],
    ["values.goto[0].args.n", () => graph.updateState(thread, new Command({ goto: new Send("a", bad) }))],
    ["resume.n", () => graph.invoke(new Command({ resume: bad }), thread)],
    ["resume.n", () => graph.invoke(new Command({ resume: bad, goto: "a" }), thread)],
    ["input.update.n", () => graph.invoke(new Command({ update: bad }), thread)],
  ];
  for (const [path, call] of calls)
    await expect(call()).rejects.toMatchObject({ code: "StateNotSerializable", details: { path } });
});
