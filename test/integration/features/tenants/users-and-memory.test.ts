/** Whose long-term memory a run uses, for each way of naming its owner. */

import { afterEach, describe, expect, test, vi } from "vitest";
import {
  Agent,
  Annotation,
  Command,
  entrypoint,
  type InvokeConfig,
  MemorySaver,
  type NodeRunContext,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { encrypted, erase, KeyRing, longTermStore } from "../../../../src/storage/savers.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";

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
  await run({ user: "ada", memoryScope: "tenant" }, "from before");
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

describe("the scope of a run that names only its user", () => {
  afterEach(() => void vi.unstubAllEnvs());

  const scopes = [undefined, "tenant", "user"] as const;
  const remember = async (_: unknown, { store }: NodeRunContext) => void (await store.put(notes, "note", {}));
  const isShared = async (saver: MemorySaver) => (await longTermStore(saver).search([])).length > 0;

  test("is the graph's, or else the call's, or else the variable's, or else the user", async () => {
    for (const [graph, call, variable] of scopes.flatMap((a) => scopes.flatMap((b) => scopes.map((c) => [a, b, c])))) {
      vi.stubEnv("AGENTMATIC_MEMORY_SCOPE", variable);
      const saver = new MemorySaver();
      const options = { name: "notes", checkpointer: saver, ...(graph && { memoryScope: graph }) };
      await entrypoint(options, remember).invoke(
        {},
        { threadId: "t", user: "ada", ...(call && { memoryScope: call }) },
      );
      expect(await isShared(saver), `${[graph, call, variable]}`).toBe((graph ?? call ?? variable) === "tenant");
      expect(await longTermStore(saver, { user: "ada" }).search([])).toHaveLength(1);
    }
  });

  test.each(["subgraph", "child", "run"])("passes from a subgraph that declares it to a %s", async (kind) => {
    const saver = new MemorySaver();
    const inner = entrypoint("inner", remember);
    const middle = entrypoint({ name: "middle", memoryScope: "user" }, async (_: unknown, ctx): Promise<void> => {
      if (kind === "child") await ctx.runChild(inner, {});
      else await (kind === "run" ? app.graphs.inner.invoke({}, { threadId: "other" }) : ctx.invoke(inner, {}));
    });
    const outer = entrypoint("outer", (_: unknown, ctx) => ctx.invoke(middle, {}));
    const app = await inApp({ outer, inner }, saver);
    await app.graphs.outer.invoke({}, { threadId: "t", user: "ada", memoryScope: "tenant" });
    expect(await isShared(saver)).toBe(false);
    expect(await longTermStore(saver, { user: "ada" }).search([])).toHaveLength(1);
  });

  test.each([
    ["another user", [{ user: "bob" }], true],
    ["this user and another", [{ user: "bob" }, { user: "ada" }], true],
    ["the application", [{}], true],
    ["only this user", [{ user: "ada" }], false],
  ])("unless declared, protects a shared item that %s wrote", async (_who, writers, isRefused) => {
    const graph = entrypoint({ name: "notes", checkpointer: new MemorySaver() }, remember);
    const run = (options: object) => graph.invoke({}, { threadId: crypto.randomUUID(), ...options });
    for (const writer of writers) await run({ ...writer, memoryScope: "tenant" });
    const refusal = await run({ user: "ada" }).catch((thrown: Error) => thrown.message);
    expect(String(refusal).includes('Declare memoryScope: "tenant"')).toBe(isRefused);
    await run({ user: "ada", memoryScope: "user" });
    await run({ user: "ada" });
  });

  test("keeps cached results apart", async () => {
    const graph = new StateGraph({ name: Annotation<string | undefined>() })
      .addNode("greet", (_state, { user }) => ({ name: user }), { cachePolicy: {} })
      .addEdge(START, "greet")
      .compile({ checkpointer: new MemorySaver() });
    for (const user of ["ada", "bob"]) expect(await graph.invoke({}, { user, threadId: user })).toEqual({ name: user });
  });

  test.each([{}, { memoryScope: "user" }] as const)(
    "with %j, covers an operator's run on that user's thread only",
    async (scope) => {
      const saver = new MemorySaver();
      const graph = entrypoint({ name: "notes", checkpointer: saver, ...scope }, remember);
      await graph.invoke({}, { threadId: "t", user: "ada" });
      await graph.invoke({}, { threadId: "t" });
      expect(await isShared(saver)).toBe(false);
      await graph.invoke({}, { threadId: "seed" });
      expect(await isShared(saver)).toBe(true);
    },
  );

  test("can be declared by an agent", () => {
    const agent = Agent.builder("a").llm(scriptedModel([])).memoryScope("user").build();
    expect(agent.graph.plan.memoryScope).toBe("user");
  });

  test("is never guessed from a misspelled setting", async () => {
    const error = (field: string) => expect.objectContaining({ code: "InvalidArgument", details: { field } });
    expect(() => entrypoint({ name: "a", memoryScope: "users" as never }, remember)).toThrow(error("memoryScope"));
    vi.stubEnv("AGENTMATIC_MEMORY_SCOPE", "users");
    await expect(setUp().run({ user: "ada" })).rejects.toEqual(error("AGENTMATIC_MEMORY_SCOPE"));
  });
});
