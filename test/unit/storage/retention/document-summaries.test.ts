import { readFileSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { MemorySaver, type Saver } from "../../../../src/mod.ts";
import type { JsonObject } from "../../../../src/run/request/json-types.ts";
import { createSummaryFilter } from "../../../../src/server/langgraph-api/request/metadata-filters.ts";
import { deleteExpiredItems } from "../../../../src/storage/long-term-store/delete-expired-items.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { openDataApi, portsAt } from "../../../support/data-api.ts";

const namespace = ["notes"];
const mayAccept = createSummaryFilter({ owner: "ada" });
const list = (saver: Saver, prefix: string) => saver.listDocuments({ prefix, limit: 1_000 });
const put = (saver: Saver, key: string, value: JsonObject, user = "bob") =>
  openDataApi(saver).putItem({ namespace, key, value, context: { user } });

/** Returns the number of documents that Ada's searches find, and the number that they load. */
async function search(saver: Saver): Promise<{ found: number; loaded: number }> {
  using reads = vi.spyOn(saver, "getDocument");
  const items = await openDataApi(saver).searchItems({ mayAccept });
  const { threads } = await openDataApi(saver).searchThreads({ metadata: { owner: "ada" } });
  const keys = reads.mock.calls.flat().filter((key) => /^(item|thread)\//.test(key));
  return { found: items.length + threads.length, loaded: new Set(keys).size };
}

async function loadFixture(): Promise<Saver> {
  const saver = new MemorySaver();
  const fixture = readFileSync(new URL("../../../fixtures/documents/summaries.json", import.meta.url), "utf8");
  for (const { key, version, value } of JSON.parse(fixture))
    await saver.putDocument({ key, version, expected: null, value: Buffer.from(value) });
  return saver;
}

test("stored summaries select one owner's documents", async () => {
  expect(await search(await loadFixture())).toEqual({ found: 2, loaded: 2 });
});

test.each([
  ["ada", 4],
  ["eve", 2],
])("documents that 0.2 hands to %s are summarized once", async (owner, found) => {
  const saver = await loadFixture();
  for (const { key, version, value } of [...(await list(saver, "item/")), ...(await list(saver, "thread/"))]) {
    const changed = Buffer.from(Buffer.from(value).toString().replace('"owner":"bob"', `"owner":"${owner}"`));
    await saver.putDocument({ key, version: "old", expected: version, value: changed });
  }
  expect(await search(saver)).toEqual({ found, loaded: 4 });
  expect(await search(saver)).toEqual({ found, loaded: found });
});

test("the summaries of items that 0.2 deletes are ignored and then swept", async () => {
  const saver = new MemorySaver();
  for (let n = 0; n < 250; n++) await put(saver, `n${n}`, { owner: "bob" });
  for (const [n, { key, version }] of (await list(saver, "item/")).entries())
    if (n % 2) await saver.deleteDocument(key, version);
  expect(await search(saver)).toEqual({ found: 0, loaded: 0 });
  await deleteExpiredItems(saver, Date.now());
  expect(await list(saver, "itemsummary/")).toHaveLength(125);
});

test("too many fields neither hide an item from its owner nor expose it to other users' searches", async () => {
  const saver = new MemorySaver();
  const padding = Object.fromEntries(Array.from({ length: 1_500 }, (_, n) => [`f${n}`, n]));
  for (const owner of ["ada", "bob"]) await put(saver, owner, { ...padding, owner });
  expect(await search(saver)).toEqual({ found: 1, loaded: 1 });
});

test("another owner's expired item does not block its address", async () => {
  const saver = new MemorySaver();
  const address = { namespace, key: "k" };
  await openDataApi(saver, { ports: portsAt(() => 1) }).putItem({ ...address, value: { owner: "bob" }, ttlMs: 1 });
  await openDataApi(saver).putItem({ ...address, value: { owner: "ada" }, mayAccept });
  expect(await search(saver)).toEqual({ found: 1, loaded: 1 });
});

const putNote = (saver: Saver) => put(saver, "k", { owner: "bob" });

test.each([
  ["a new item", async () => {}, putNote],
  ["a changed item", putNote, putNote],
  [
    "a search",
    async (saver: Saver) => {
      await putNote(saver);
      for (const { key, version } of await list(saver, "itemsummary/")) await saver.deleteDocument(key, version);
    },
    (saver: Saver) => openDataApi(saver).searchItems({ mayAccept }),
  ],
])("the summary of %s is never stored after an erasure has overtaken it", async (_, prepare, write) => {
  for (let stalledWrite = 1, hasErased = true; hasErased; stalledWrite++) {
    const saver = new MemorySaver();
    await prepare(saver);
    let [writes, lateBytes] = [0, 0];
    hasErased = false;
    const putDocument: Saver["putDocument"] = async (document) => {
      if (document.key.startsWith("itemsummary/") && ++writes === stalledWrite) {
        await erase(saver, { user: "bob" });
        hasErased = true;
      }
      await saver.putDocument(document);
      if (hasErased) lateBytes += document.value.length;
    };
    await write(overrideMethods<Saver>(saver, { putDocument }));
    expect(lateBytes).toBe(0);
    expect(await list(saver, "itemsummary/")).toHaveLength(hasErased ? 0 : 1);
  }
});
