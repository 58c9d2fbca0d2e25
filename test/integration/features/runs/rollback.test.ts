/** A thread that alternates between a new release and an old one keeps what the new one wrote. */
import { expect, test } from "vitest";
import type { CompileOptions } from "../../../../src/engine/graph/compiler/graph-draft.ts";
import { compareVersions } from "../../../../src/engine/graph/compiler/graph-version.ts";
import { Annotation, Command, MemorySaver, type Migrate, START, StateGraph } from "../../../../src/mod.ts";
import { expectWarnings } from "../../../support/warnings.ts";

expectWarnings("comes from another statement");

const thread = { threadId: "t" };
const list = () => Annotation<string[], string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] });
// Long enough for the list to be stored as deltas.
const receipt = "r".repeat(3_000);

const oldGraph = () => new StateGraph({ log: list() }).addNode("work", () => ({ log: ["old"] })).addEdge(START, "work");
const newGraph = () =>
  new StateGraph({ log: list(), receipts: list() })
    .addNode("work", () => ({ log: ["new"], receipts: [receipt] }))
    .addEdge(START, "work");

const passThrough: Migrate = (stored) => stored;
const pickLog: Migrate = ({ values, next }) => ({ values: { log: values.log }, next });
const addReceipts: Migrate = ({ values, next }) => ({ values: { ...values, receipts: [] }, next });

test.each<[string, CompileOptions, CompileOptions]>([
  ["hashed versions", {}, {}],
  ["numbered versions", { version: "9" }, { version: "10" }],
  ["a migration that must not run twice", { version: "1" }, { version: "2", migrate: addReceipts }],
  ["migrations in both releases", { version: "1", migrate: pickLog }, { version: "2", migrate: addReceipts }],
  ["migrations that pass everything through", { migrate: passThrough }, { migrate: passThrough }],
  ["migrations that pick their channels", { migrate: pickLog }, { migrate: pickLog }],
])("an old release preserves a new channel: %s", async (_, oldOptions, newOptions) => {
  const checkpointer = new MemorySaver();
  const v1 = oldGraph().compile({ ...oldOptions, checkpointer });
  const v2 = newGraph().compile({ ...newOptions, checkpointer });
  for (const release of [v2, v2, v1]) await release.invoke({}, thread);
  await v1.updateState(thread, { log: ["edit"] });
  const log = ["new", "new", "old", "edit", "old"];
  expect(await v1.invoke({}, thread)).toEqual({ log });
  expect(await v2.invoke({}, thread)).toEqual({ log: [...log, "new"], receipts: [receipt, receipt, receipt] });
});

test("pending writes to a new channel survive a rollback and are applied once", async () => {
  const checkpointer = new MemorySaver();
  const v1 = oldGraph()
    .addNode("ask", (_, { interrupt }) => ({ log: [interrupt<string>("a?"), interrupt<string>("b?")] }))
    .addEdge(START, "ask")
    .compile({ checkpointer });
  const v2 = newGraph()
    .addNode("ask", (_, { interrupt }) => ({ log: [interrupt<string>("a?"), interrupt<string>("b?")] }))
    .addEdge(START, "ask")
    .compile({ checkpointer });
  await v2.invoke({}, thread);
  await v2.invoke(new Command({ resume: "a", update: { receipts: ["manual"] } }), thread);
  expect((await v1.getState(thread))?.values).not.toHaveProperty("receipts");
  expect(await v1.invoke(new Command({ resume: "b" }), thread)).toEqual({ log: ["a", "b", "new"] });
  for (const release of [v1, v2, v1, v2]) {
    await release.updateState(thread, { log: ["edit"] }, "work");
    expect((await v2.getState(thread))?.values.receipts).toEqual(["manual", receipt]);
  }
});

test("an upgrade with migrate deletes the channels that were removed before it", async () => {
  const checkpointer = new MemorySaver();
  const first = newGraph().compile({ version: "1", checkpointer });
  await first.invoke({}, thread);
  await oldGraph().compile({ version: "2", checkpointer }).invoke({}, thread);
  expect((await first.getState(thread))?.values.receipts).toEqual([receipt]);
  await oldGraph().compile({ version: "3", migrate: passThrough, checkpointer }).invoke({}, thread);
  expect((await first.getState(thread))?.values.receipts).toEqual([]);
});

test.each([
  ["v1.10", "v1.9.3", 1],
  ["2026-01-31", "2026-02-01", -1],
  ["green", "blue", 0],
  ["a2", "b1", 0],
  ["h-2000000000000000", "h-1000000000000000", 0],
])("version %s compared with %s is %i", (a, b, order) => expect(Math.sign(compareVersions(a, b))).toBe(order));

test("after a rollback, a hashed version converts only what the older one wrote", async () => {
  const checkpointer = new MemorySaver();
  const money = { price: Annotation<number>, tip: Annotation<number> };
  const dollars = new StateGraph(money)
    .addNode("work", () => ({}))
    .addEdge(START, "work")
    .compile({ checkpointer });
  const migrate: Migrate = ({ values: { price, tip }, next }) => ({
    values: { price: Number(price) * 100, tip: Number(tip) * 100, tipped: tip !== 0 },
    next,
  });
  const cents = new StateGraph({ ...money, tipped: Annotation<boolean> })
    .addNode("work", () => ({}))
    .addEdge(START, "work")
    .compile({ checkpointer, migrate });
  await dollars.invoke({ price: 5, tip: 0 }, thread);
  expect(await cents.invoke({}, thread)).toEqual({ price: 500, tip: 0, tipped: false });
  for (const tip of [1, 2]) {
    await dollars.invoke({}, thread);
    await dollars.invoke({ tip }, thread);
    expect(await cents.invoke({}, thread)).toEqual({ price: 500, tip: tip * 100, tipped: true });
  }
});
