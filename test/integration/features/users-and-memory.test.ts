/** Whose long-term memory a run uses, for each way of naming its owner. */
import { expect, test } from "vitest";
import {
  Annotation,
  Command,
  entrypoint,
  type InvokeConfig,
  MemorySaver,
  START,
  StateGraph,
} from "../../../src/mod.ts";
import { encrypted, erase, KeyRing, longTermStore } from "../../../src/savers/mod.ts";

const notes = ["notes"];
const ada = { caller: "acme", user: "ada", memoryScope: "user" } as const;
const bob = { ...ada, user: "bob" };

/** `run` stores a note if it gets one, and returns the texts of all that it can read. */
function setUp() {
  const raw = new MemorySaver();
  const saver = encrypted(raw, { keys: KeyRing.parse(`k:${btoa("k".repeat(32))}`) });
  const graph = entrypoint({ name: "notes", checkpointer: saver }, async ({ text }: { text: string }, ctx) => {
    if (text === "approved") ctx.interrupt("May I?");
    if (text) await ctx.store.put(notes, "note", { text });
    return (await ctx.store.search([])).map(({ value }) => value.text).sort();
  });
  const run = (config: InvokeConfig, text = "") => graph.invoke({ text }, { threadId: crypto.randomUUID(), ...config });
  return { raw, saver, graph, run };
}

test.each<[InvokeConfig, string]>([
  [{ threadId: "acme/chat", user: "acme" }, "none"],
  [{ threadId: "acme/chat", caller: "acme" }, "acme"],
  [{ threadId: "acme/chat", caller: "acme", user: "acme" }, "acme"],
  [{ threadId: "birch/chat", caller: "acme", user: "birch" }, "acme"],
  [{ threadId: "chat", caller: "acme" }, "none"],
  [{ threadId: "chat", tenant: "acme" }, "acme"],
  [{ threadId: "lg-chat", caller: "lg", user: "lg" }, "none"],
])("%j, and an operator after it, use the memory of the tenant %s", async (config, expected) => {
  const { saver, run } = setUp();
  for (const tenant of ["acme", "birch", undefined])
    await longTermStore(saver, { tenant }).put(notes, "k", { text: tenant ?? "none" });
  expect([await run(config), await run({ threadId: config.threadId! })]).toEqual([[expected], [expected]]);
});

test.each([
  [{ user: "" }, "user"],
  [{ user: 7 }, "user"],
  [{ memoryScope: "user" }, "user"],
  [{ user: "ada", memoryScope: "me" }, "memoryScope"],
  [{ user: "ada", caller: "a/b" }, "caller"],
  [{ tenant: "lg" }, "tenant"],
])("rejects the owner %j", async (config, field) => {
  await expect(setUp().run(config as never)).rejects.toMatchObject({ code: "InvalidArgument", details: { field } });
});

test("a private item hides the shared one from its user only, and is erased with the user or tenant", async () => {
  const { raw, saver, run } = setUp();
  await longTermStore(saver, { tenant: "acme" }).put(notes, "note", { text: "shared" });
  expect(await run(ada, "tea")).toEqual(["tea"]);
  expect([await run(bob), await run({ tenant: "acme" }), await run({ ...ada, caller: "birch" })]).toEqual([
    ["shared"],
    ["shared"],
    [],
  ]);
  expect(JSON.stringify(await raw.listRuns({ limit: 10 }))).not.toMatch(/"(ada|acme)"/);
  await longTermStore(saver, { tenant: "acme", user: "bob" }).put(notes, "note", { text: "coffee" });
  await erase(saver, { tenant: "acme", user: "ada" });
  expect([await run(ada), await run(bob)]).toEqual([["shared"], ["coffee"]]);
  await erase(saver, { tenant: "acme" });
  expect(await raw.listDocuments({ prefix: "item/", limit: 10 })).toEqual([]);
});

test("a user deletes a shared item only if nobody else wrote it", async () => {
  const { saver, run } = setUp();
  await run({ user: "ada" }, "from before");
  await expect(longTermStore(saver, { user: "bob" }).delete(notes, "note")).rejects.toMatchObject({
    code: "PermissionDenied",
  });
  await longTermStore(saver, { user: "ada" }).delete(notes, "note");
  expect(await run({})).toEqual([]);
});

test("memory stays private after an operator's answer and in a child run", async () => {
  const { saver, graph, run } = setUp();
  await run({ ...ada, threadId: "t" }, "approved");
  await graph.invoke(new Command({ resume: true }), { threadId: "t" });
  const parent = entrypoint({ name: "parent", checkpointer: saver }, () => run({}));
  expect([await parent.invoke({}, { ...ada, threadId: "p" }), await run(bob), await run({})]).toEqual([
    ["approved"],
    [],
    [],
  ]);
});

test.each([true, false])("users with private memory share no cached results (checkpointer: %s)", async (isStored) => {
  const graph = new StateGraph({ name: Annotation<string | undefined>() })
    .addNode("greet", (_state, { user }) => ({ name: user }), { cachePolicy: {} })
    .addEdge(START, "greet")
    .compile(isStored ? { checkpointer: new MemorySaver() } : {});
  for (const owner of [ada, bob])
    expect(await graph.invoke({}, { ...owner, threadId: owner.user })).toEqual({ name: owner.user });
});
