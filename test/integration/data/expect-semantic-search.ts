import { expect } from "vitest";
import { AgentmaticStore } from "../../../adapters/langgraph/agentmatic-store.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { DocumentBackedStore } from "../../../src/storage/long-term-store/document-backed-store.ts";
import { longTermStore } from "../../../src/storage/long-term-store/store-for-saver.ts";

const countWords = (text: string) => ["tea", "rain"].map((word) => text.split(word).length - 1);
export const index = { embed: async (texts: string[]) => texts.map(countWords), fields: ["notes[*].text"] };

/** Checks ranking, filters and isolation on an empty store. */
export async function expectSemanticSearch(saver: Saver): Promise<void> {
  await expectEmbeddingKept(saver);
  await expectEditsEmbedded(saver);
  const store = longTermStore(saver, { index });
  for (const text of ["rain", "tea", "tea in the rain"])
    await store.put(["n"], text, { notes: [{ text }], length: text.length });
  await longTermStore(saver, { index, tenant: "acme" }).put(["n"], "private", { notes: [{ text: "tea" }] });
  expect(await store.search([], { query: "tea" })).toMatchObject([
    { key: "tea", score: 1 },
    { key: "tea in the rain" },
    { key: "rain", score: 0 },
  ]);
  expect(await store.search(["n"], { query: "tea", filter: { length: 4 }, limit: 1 })).toMatchObject([{ key: "rain" }]);

  const adas = longTermStore(saver, { index, user: "ada" });
  await adas.put(["n"], "tea", { notes: [{ text: "tea, rain and rain" }] });
  expect((await adas.search([], { query: "tea" })).map(({ key }) => key)).toEqual(["tea in the rain", "tea", "rain"]);

  const embeddings = { embedDocuments: index.embed, embedQuery: async (text: string) => countWords(text) };
  const baseStore = new AgentmaticStore(saver, { index: { embeddings } });
  await baseStore.put(["n"], "tea", {}, false);
  expect(await baseStore.search(["n"], { query: "tea", limit: 1 })).toMatchObject([{ key: "tea in the rain" }]);

  await baseStore.put(["fields"], "both", { a: "rain", b: { c: "tea" }, d: "neither" }, ["{a, b.c,d}"]);
  for (const [query, score] of [
    ["tea", 1],
    ["rain", 1],
    ["snow", 0],
  ] as const)
    expect(await baseStore.search(["fields"], { query })).toMatchObject([{ key: "both", score }]);
  const otherModel = store.withIndex({ embed: async () => [[1, 1, 1, 1, 1, 1]] });
  expect(await otherModel.search([], { query: "tea" })).toEqual([]);
}

async function expectEditsEmbedded(saver: Saver): Promise<void> {
  const tenant = "editors";
  const items = new DocumentBackedStore(saver, { ports: systemPorts, allows: () => true });
  const embedded: string[] = [];
  const embed = (texts: string[], purpose: string) => {
    if (purpose === "document") embedded.push(...texts);
    return index.embed(texts);
  };
  const store = longTermStore(saver, { tenant, index: { embed, fields: ["text"] } });
  const edit = (key: string, value: Record<string, string>) =>
    items.putItem({ tenant, namespace: ["n"], key, value, reembed: true });
  const rank = async (query: string, limit = 10) => (await store.search([], { query, limit })).map(({ key }) => key);
  await store.put(["n"], "mixed", { text: "tea in the rain" });
  await store.put(["n"], "edited", { title: "tea", text: "secret" }, { index: ["title"] });
  await store.put(["n"], "unindexed", { text: "tea" }, { index: false });
  await edit("edited", { title: "snow", text: "secret" });
  await edit("edited", { title: "rain", text: "secret" });
  await edit("unindexed", { text: "more tea" });
  const before = await store.get(["n"], "edited");
  embedded.length = 0;
  const searchByVector = (filter = {}) => items.searchItems({ tenant, embedding: [1, 0], filter });
  await expect(searchByVector()).rejects.toThrow('Item "edited"');
  expect(await searchByVector({ text: "tea in the rain" })).toMatchObject([{ key: "mixed" }]);
  expect(await rank("tea", 1)).toEqual(["mixed"]);
  expect(await rank("rain")).toEqual(["edited", "mixed"]);
  expect(await store.get(["n"], "edited")).toEqual(before);
  await edit("created", { text: "snow" });
  await edit("created", { text: "tea" });
  await expect(searchByVector()).rejects.toThrow('Item "created"');
  await items.putItem({ tenant, namespace: ["n"], key: "remote", value: { text: "secret" }, embedding: [-1, 0] });
  await expect(edit("remote", { text: "new secret" })).rejects.toThrow("which of its fields are indexed");
  expect(await rank("tea")).toEqual(["created", "mixed", "edited", "remote"]);
  expect(embedded).toEqual(["rain", "tea"]);
}

async function expectEmbeddingKept(saver: Saver): Promise<void> {
  const items = new DocumentBackedStore(saver, { ports: systemPorts, allows: () => true });
  const address = { namespace: ["edited"], key: "k" };
  const search = () => items.searchItems({ prefix: address.namespace, embedding: [0, 1] });
  await items.putItem({ ...address, value: { edits: 0 }, embedding: [1, 0], extraEmbeddings: [[0, 1]] });
  await items.putItem({ ...address, value: { edits: 1 }, keepEmbedding: true });
  expect(await search()).toMatchObject([{ value: { edits: 1 }, score: 1 }]);
  await items.putItem({ ...address, value: { edits: 2 } });
  expect(await search()).toEqual([]);
  await items.deleteItem(address);
}
