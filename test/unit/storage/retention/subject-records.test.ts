/** Which records erasure and export attribute to a person. */
import { describe, expect, test, vi } from "vitest";
import { Annotation, InMemoryCache, MemorySaver, type Saver, START, StateGraph } from "../../../../src/mod.ts";
import type { Owner } from "../../../../src/run/owner.ts";
import { type DataSubject, erase, exportPersonalData, RunExpiry } from "../../../../src/storage/savers.ts";
import { readSignals } from "../../../../src/storage/waits/messages/stored-messages.ts";
import { collect } from "../../../support/collect.ts";
import { openDataApi, portsAt } from "../../../support/data-api.ts";
import { startCluster } from "../../server/runs-service/eu-cluster.ts";

const region = "eu-west-1";
const mia = { tenant: "acme", user: "mia" };
const noah = { tenant: "acme", user: "noah" };
const state = { text: Annotation<string>() };
const compile = (checkpointer: Saver) =>
  new StateGraph(state)
    .addNode("work", () => ({}))
    .addEdge(START, "work")
    .compile({ checkpointer, region });
const exportAll = (...args: Parameters<typeof exportPersonalData>) => collect(exportPersonalData(...args));

describe("subjects", () => {
  const owners: Record<string, Owner & { context?: Record<string, unknown> }> = {
    "acme/mia": mia,
    "acme/noah": noah,
    "acme/from-0.2": { caller: "acme", context: { langgraph_auth_user_id: "mia" } },
    "acme/chat-of-a-user-named-acme": { user: "acme" },
    "globex/mia": { caller: "globex", user: "mia" },
    "as-user": { user: "mia" },
    "as-caller": { caller: "mia" },
  };

  test.each<[DataSubject, string[], string[]?]>([
    [mia, ["acme/mia", "acme/from-0.2"]],
    [{ tenant: "globex", caller: "mia" }, ["globex/mia"]],
    [{ tenant: "acme" }, ["acme/mia", "acme/noah", "acme/from-0.2"]],
    [{ user: "acme" }, ["acme/chat-of-a-user-named-acme"]],
    [{ user: "mia" }, ["as-user"], ["acme", "globex"]],
    [{ caller: "mia" }, ["as-user", "as-caller"], ["acme", "globex"]],
  ])("%j erases %j", async (subject, erased, foundInTenants = undefined) => {
    const saver = new MemorySaver();
    for (const [threadId, owner] of Object.entries(owners)) await compile(saver).invoke({}, { threadId, ...owner });
    expect((await erase(saver, subject)).foundInTenants).toEqual(foundInTenants);
    const remaining = await saver.threads({ limit: 10 });
    expect(Object.keys(owners).filter((threadId) => !remaining.includes(threadId))).toEqual(erased);
  });

  test.each([{ user: undefined }, { user: "" }, { subject: "mia" }])(
    "%o does not select the whole tenant",
    async (person) => {
      await expect(erase(new MemorySaver(), { tenant: "acme", ...person })).rejects.toMatchObject({
        code: "InvalidArgument",
      });
    },
  );
});

test.each([
  ["a shared memory goes with its first writer", "team", mia, true],
  ["a shared memory goes with its last writer", "team", noah, true],
  ["a person's memory goes with them after someone else's edit", "mia", mia, true],
  ["a person's memory outlives someone who edited it", "mia", noah, false],
])("%s", async (_, label, subject, isErased) => {
  const saver = new MemorySaver();
  const data = openDataApi(saver);
  const address = { tenant: "acme", namespace: [label], key: "notes" };
  for (const context of [mia, { caller: "acme" }, noah]) await data.putItem({ ...address, value: {}, context });
  expect((await exportAll(saver, subject)).map(({ shared }) => shared ?? false)).toEqual(
    isErased ? [label === "team"] : [],
  );
  await erase(saver, subject);
  expect((await data.getItem(address)) === null).toBe(isErased);
});

test("a memory with too many writers to list is reported for review", async () => {
  const saver = new MemorySaver();
  const userAt = (index: number) => String(index).padStart(250, "u");
  for (let index = 0; index < 130; index++)
    await openDataApi(saver).putItem({ namespace: ["all"], key: "k", value: {}, context: { user: userAt(index) } });
  expect((await erase(saver, { user: userAt(125) })).mentions).toEqual([expect.stringContaining("item/")]);
});

test("only a person's own signals are taken from someone else's thread", async () => {
  const saver = new MemorySaver();
  const graph = compile(saver);
  await graph.invoke({}, { threadId: "t", ...noah });
  for (const sender of [mia, noah]) await graph.signal("t", "note", sender.user, sender);
  expect(await exportAll(saver, mia)).toMatchObject([{ type: "signals", data: [{ payload: "mia" }] }]);
  await erase(saver, mia);
  expect(await readSignals(saver, "t")).toMatchObject([{ payload: "noah" }]);
});

test("a shared thread and its fork stay attributed to an earlier user after run expiry", async () => {
  await using stack = new AsyncDisposableStack();
  const { runs, saver } = await startCluster(stack);
  for (const context of [mia, noah, noah])
    await runs.wait((await runs.submit({ graph: "g", threadId: "t", context })).runId);
  expect(await new RunExpiry(saver, { ttlMs: 1, ports: portsAt(() => Date.now() + 1_000) }).sweep()).toBe(1);
  await runs.fork({ threadId: "t", newThreadId: "fork" });
  expect(await erase(saver, mia)).toMatchObject({ threads: 2 });
});

test("an export fails outside the data's regions, and for a person who exists only in a tenant", async () => {
  const saver = new MemorySaver({ region });
  await compile(saver).invoke({ text: "hi" }, { threadId: "t", residency: "eu", ...mia });
  for (const region of [undefined, "us-east-1"])
    await expect(exportPersonalData(saver, mia, { region }).next()).rejects.toMatchObject({
      code: "ResidencyViolation",
    });
  await expect(exportAll(saver, { user: "mia" })).rejects.toMatchObject({ code: "NotFound" });
  expect((await exportAll(saver, mia, { region: "eu-central-1" }))[0]).toMatchObject({
    type: "state",
    data: { values: { text: "hi" } },
  });
});

describe("node caches", () => {
  function setUp() {
    const [saver, cache, work] = [new MemorySaver(), new InMemoryCache(), vi.fn(() => ({}))];
    const compileCached = () =>
      new StateGraph(state)
        .addNode("work", work, { cachePolicy: {} })
        .addEdge(START, "work")
        .compile({ checkpointer: saver, cache });
    const run = (graph = compileCached()) =>
      graph.invoke({ text: "diagnosis" }, { threadId: crypto.randomUUID(), ...mia });
    return { saver, cache, work, run, graph: compileCached() };
  }

  test("are cleared at once in the erasing process", async () => {
    const { saver, cache, run, graph } = setUp();
    const set = vi.spyOn(cache, "set");
    await run(graph);
    await erase(saver, mia);
    expect(await cache.get(set.mock.calls[0]![0])).toBeUndefined();
  });

  test("are cleared once, before their next use, after another process has erased", async () => {
    const { saver, work, run, graph } = setUp();
    await run(graph);
    await saver.putDocument({ key: "cache/erasure", version: "1", expected: null, value: Uint8Array.of(1) });
    await run(graph);
    expect(work).toHaveBeenCalledTimes(2);
    await run();
    expect(work).toHaveBeenCalledTimes(2);
  });
});
