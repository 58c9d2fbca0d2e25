import { expect, test } from "vitest";
import { AgentmaticStore } from "../../../adapters/langgraph/agentmatic-store.ts";
import { systemPorts } from "../../../src/ports.ts";
import { dataApiOf } from "../../../src/run/api/data-api-of.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { DocumentBackedStore } from "../../../src/storage/long-term-store/document-backed-store.ts";
import { embeddingTexts, maxEmbeddingsPerItem } from "../../../src/storage/long-term-store/embedding-text.ts";
import { encodeVector } from "../../../src/storage/long-term-store/item-vectors.ts";
import { LongTermStore } from "../../../src/storage/long-term-store/long-term-store.ts";
import { longTermStore } from "../../../src/storage/long-term-store/store-for-saver.ts";
import { chatGraph } from "../langgraph/sample-graphs.ts";
import { serveHosted } from "../langgraph/serve-hosted.ts";
import { expectSemanticSearch, index } from "./expect-semantic-search.ts";

test("ranks items on a store without a vector index", () => expectSemanticSearch(new MemorySaver()));

test("a native store embeds the joined fields by default", async () => {
  const store = longTermStore(new MemorySaver(), { index });
  await store.put(["n"], "k", { notes: [{ text: "rain" }, { text: "tea" }, { text: "tea" }] });
  expect((await store.search(["n"], { query: "tea" }))[0]?.score).toBeCloseTo(2 / Math.sqrt(5));
});

test("sends an edited item only to an embedding model that its residency rule allows", async () => {
  const region = "eu-west-1";
  const saver = new MemorySaver({ region });
  const editor = new DocumentBackedStore(saver, {
    ports: systemPorts,
    allows: () => true,
    residency: { regions: [region] },
  });
  await editor.putItem({ namespace: ["n"], key: "k", value: { notes: [{ text: "tea" }] }, reembed: true });
  const searchWithModelIn = (modelRegion?: string) =>
    longTermStore(saver, { region, index: { ...index, region: modelRegion } }).search([], { query: "tea" });
  for (const elsewhere of ["us-east-1", undefined])
    await expect(searchWithModelIn(elsewhere)).rejects.toMatchObject({ code: "FailedPrecondition" });
  expect(await searchWithModelIn(region)).toMatchObject([{ key: "k", score: 1 }]);
});

test("an edit during a search is not replaced by the value that the search embedded", async () => {
  const saver = new MemorySaver();
  const editor = new DocumentBackedStore(saver, { ports: systemPorts, allows: () => true });
  const edit = (text: string) =>
    editor.putItem({ namespace: ["n"], key: "k", value: { notes: [{ text }] }, reembed: true });
  const embed = async (texts: string[], purpose: string) => {
    if (purpose === "document" && texts[0] === "tea") await edit("rain");
    return await index.embed(texts);
  };
  const store = longTermStore(saver, { index: { ...index, embed } });
  await edit("tea");
  await store.search([], { query: "tea" });
  expect(await store.search([], { query: "rain" })).toMatchObject([{ value: { notes: [{ text: "rain" }] }, score: 1 }]);
});

test("keeps the stored format of a vector", () => {
  expect(encodeVector([1, -2])).toBe("AACAPwAAAMA=");
});

test("sends every field's vector to a remote coordinator, which validates them", async () => {
  const items = dataApiOf((await serveHosted(chatGraph())).runs);
  const store = new LongTermStore(items, { index: { ...index, separateFields: true } });
  await store.put(["n"], "both", { notes: [{ text: "rain" }, { text: "tea" }] });
  expect(await store.search(["n"], { query: "tea" })).toMatchObject([{ score: 1 }]);
  const edit = { namespace: ["n"], key: "both", value: { isEdited: true }, keepEmbedding: true };
  await items.putItem(edit);
  expect(await store.search(["n"], { query: "tea" })).toMatchObject([{ score: 1, value: edit.value }]);
  await expect(items.putItem({ ...edit, user: "mia" })).rejects.toThrow("The item is shared");
  await expect(items.putItem({ ...edit, embedding: [1] })).rejects.toThrow("keepEmbedding");
  await expect(items.putItem({ ...edit, reembed: true })).rejects.toThrow("reembed");
  const uneven = { namespace: ["n"], key: "k", value: {}, embedding: [1], extraEmbeddings: [[1, 2]] };
  await expect(items.putItem(uneven)).rejects.toMatchObject({ details: { field: "extraEmbeddings" } });
});

test("without an index, only LangGraph's store ignores the query", async () => {
  const store = longTermStore(new MemorySaver());
  await store.put(["n"], "k", {});
  expect(await new AgentmaticStore(store).search(["n"], { query: "tea" })).toMatchObject([{ key: "k" }]);
  await expect(store.search(["n"], { query: "tea" })).rejects.toMatchObject({ code: "Unsupported" });
});

test("embeds every value of a long list", () => {
  const list = Array.from({ length: 100 }, (_, at) => `text ${at}`);
  const texts = embeddingTexts({ list }, ["list[*]"], true);
  expect([texts.length, texts.join("\n")]).toEqual([maxEmbeddingsPerItem, list.join("\n")]);
});
