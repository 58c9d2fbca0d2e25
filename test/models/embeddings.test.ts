/** Searches long-term memory with all-MiniLM-L6-v2 on llama.cpp. */
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { cosineSimilarity, embedMany } from "ai";
import { afterAll, expect, test } from "vitest";
import { longTermStore } from "../../src/storage/savers.ts";
import { Cluster } from "../e2e/cluster/support/cluster.ts";
import { startLlamaServer } from "./llama-server.ts";

const server = await startLlamaServer("embedding", ["--embeddings"]);
afterAll(() => server[Symbol.asyncDispose]());

const model = createOpenAICompatible({ name: "llama", baseURL: server.url }).embeddingModel("embedding");
const embed = async (values: string[]) => (await embedMany({ model, values })).embeddings;

const memories = [
  { text: "Prefers green tea", query: "favourite drink" },
  { text: "Owns two dogs", query: "pets at home" },
  { text: "Works as a nurse", query: "hospital job" },
];

test.each(["sqlite", "postgres"] as const)("%s: finds memories that share no word with the query", async (kind) => {
  await using cluster = await Cluster.open(kind);
  const store = longTermStore(cluster.saver).withIndex({ embed, fields: ["text"] });
  for (const { text } of memories) await store.put(["ada"], text, { text });
  for (const { text, query } of memories) {
    const [best] = await store.search(["ada"], { query });
    const [stored, asked] = await embed([text, query]);
    expect(best?.key).toBe(text);
    expect(best?.score).toBeCloseTo(cosineSimilarity(stored!, asked!), 2);
  }
});
