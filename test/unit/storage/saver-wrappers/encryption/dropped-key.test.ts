/** Documents that were encrypted with a key which is no longer in the ring. */

import { expect, test, vi } from "vitest";
import { registerGraphsInCatalog } from "../../../../../src/cluster/worker/register-graphs-in-catalog.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../../src/mod.ts";
import { readCatalog } from "../../../../../src/run/versions/graph-version-catalog.ts";
import { listGraphs } from "../../../../../src/server/runs-service/operations/list-graphs.ts";
import { deleteExpiredItems } from "../../../../../src/storage/long-term-store/delete-expired-items.ts";
import { encrypted, erase, KeyRing, ThreadExpiry } from "../../../../../src/storage/savers.ts";
import { message } from "../../../../../src/testing/conformance/wait-fixtures.ts";
import { virtualPorts } from "../../../../../src/testing/mod.ts";
import { inApp } from "../../../../support/in-app.ts";

const builder = new StateGraph({ sleeps: Annotation<boolean>() })
  .addNode("work", async ({ sleeps }, ctx) => {
    if (sleeps) await ctx.sleep(1);
    return { sleeps: false };
  })
  .addEdge(START, "work");

async function setUp(...unreadableKeys: string[]) {
  const store = new MemorySaver();
  const open = (...ids: string[]) =>
    encrypted(store, { keys: new KeyRing(ids.map((id) => ({ id, key: new Uint8Array(32) }))) });
  for (const key of unreadableKeys) await open("old").putDocument(documentAt(key));
  const [saver, ports] = [open("new"), virtualPorts()];
  return { store, open, saver, ports, graph: builder.compile({ checkpointer: saver, ports }) };
}

const documentAt = (key: string) => ({ key, version: "1", expected: null, value: new Uint8Array(1) });

test("a listing fails by default, and fills its page with readable documents if it is not strict", async () => {
  const { saver } = await setUp("item/a", "item/b", "item/d");
  for (const key of ["item/c", "item/e", "item/f"]) await saver.putDocument(documentAt(key));
  const query = { prefix: "item/", limit: 2 };
  await expect(saver.listDocuments(query)).rejects.toMatchObject({ code: "FailedPrecondition" });
  expect(await saver.listDocuments({ ...query, strict: false })).toMatchObject([{ key: "item/c" }, { key: "item/e" }]);
});

test("sweeps skip unreadable documents, and delete the unreadable record of an expired thread", async () => {
  const { store, saver, ports, graph } = await setUp("approver/a/b", "resume/a", "thread/a", "thread/t", "item/a");
  await graph.invoke({}, { threadId: "t" });
  await graph.signal("unused", "go");
  await ports.clock.advance(2_000);
  expect(await new ThreadExpiry(saver, { ttlMs: 1_000, ports }).sweep()).toBe(2);
  expect(await store.getDocument("thread/t")).toBeUndefined();
  expect(await store.waits.listThreadsWithMail({ limit: 1 })).toEqual([]);
  expect(await deleteExpiredItems(saver, 0)).toBe(0);
});

test("an unreadable timer does not block the others", async () => {
  const { graph } = (await inApp({ graph: builder.compile() }, (await setUp("timer/0.a")).saver)).graphs;
  await graph.invoke({ sleeps: true }, { threadId: "t", onWait: "return" });
  await expect.poll(async () => (await graph.getState({ threadId: "t" }))?.values.sleeps).toBe(false);
});

test("erasure deletes what it can attribute before it reports an unreadable document", async () => {
  const { store, saver, graph } = await setUp("schedule/a", "thread/t");
  await graph.invoke({}, { threadId: "t", caller: "mia" });
  await expect(erase(saver, { caller: "mia" })).rejects.toMatchObject({ code: "FailedPrecondition" });
  expect(await store.threads({ limit: 1 })).toEqual([]);
  expect(await store.getDocument("thread/t")).toBeUndefined();
});

test.each(["timer/0.a", "erasure/a"])("erasure deletes and scrubs before it reports an unreadable %s", async (key) => {
  const { store, open, graph } = await setUp(key, "erasure/t");
  const { scrub } = Object.assign(store, { scrub: vi.fn(async () => {}) });
  await graph.invoke({}, { threadId: "t", caller: "mia" });
  await expect(erase(open("new"), { caller: "mia" })).rejects.toMatchObject({ code: "FailedPrecondition" });
  expect(await store.threads({ limit: 1 })).toEqual([]);
  expect(scrub).toHaveBeenCalled();
});

test("erasing a tenant deletes its unreadable runs and documents, and keeps those of others", async () => {
  const owned = ["schedule/acme/s", "item/acme/a", "item/acme/b", "webhook/acme/r"];
  const { store, open, saver } = await setUp("item/aaa/a", ...owned);
  await builder.compile({ checkpointer: open("old") }).invoke({}, { threadId: "acme/t" });
  await open("old").waits.send(message("acme/unused", "a"));
  await expect(erase(saver, { tenant: "acme" })).rejects.toMatchObject({
    code: "FailedPrecondition",
    details: { document: "item/aaa/a" },
  });
  for (const key of owned) expect(await store.getDocument(key)).toBeUndefined();
  expect(await store.threads({ limit: 1 })).toEqual([]);
  expect(await store.waits.listThreadsWithMail({ limit: 9 })).toEqual([]);
  expect(await erase(saver, { tenant: "aaa" })).toMatchObject({ documents: 1 });
});

test("an unreadable run or document is logged once, however often it is listed", async () => {
  const { store, open } = await setUp("timer/0.a");
  await builder.compile({ checkpointer: open("old") }).invoke({}, { threadId: "t" });
  const log = vi.fn();
  const saver = encrypted(store, { keys: new KeyRing([{ id: "new", key: new Uint8Array(32) }]), logger: { log } });
  for (let poll = 0; poll < 3; poll++) {
    await saver.listDocuments({ prefix: "timer/", limit: 10, strict: false });
    await saver.listRuns({ limit: 10, strict: false });
  }
  expect(log).toHaveBeenCalledTimes(2);
});

test("a key rotation re-encrypts the catalog of each graph that workers serve", async () => {
  const { open, saver, ports } = await setUp("graph/retired");
  const plans = ["1", "2"].map((version) => builder.plan({ name: "g", version }));
  for (const plan of plans) await registerGraphsInCatalog(open("old"), ports, [plan], false);
  await registerGraphsInCatalog(open("new", "old"), ports, plans.slice(1), false);
  expect(await readCatalog(saver, "g")).toMatchObject([{ version: "1" }, { version: "2" }]);
  expect(await listGraphs(saver)).toHaveLength(2);
});

test.each([1, 120])("erasing a caller deletes the documents of %i unreadable runs on its thread", async (count) => {
  const { store, open, saver } = await setUp();
  const runIds = ["a", ...Array.from({ length: count }, (_, index) => `old${index}`), "z"];
  for (const runId of runIds) {
    const checkpointer = runId.startsWith("old") ? open("old", "new") : open("new", "old");
    await builder.compile({ checkpointer }).invoke({}, { threadId: "t", runId, caller: "mia" });
    for (const prefix of ["webhook/", "evidence/"]) await saver.putDocument(documentAt(prefix + runId));
  }
  expect(await erase(saver, { caller: "mia" })).toMatchObject({ runs: runIds.length, documents: 2 * runIds.length });
  expect(await store.listDocuments({ prefix: "webhook/", limit: 1 })).toEqual([]);
});
