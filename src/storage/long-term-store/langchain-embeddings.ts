import { findClientRegion } from "../../run/residency/outbound/client-endpoint.ts";
import type { EmbeddingIndex } from "./long-term-store.ts";

/** The part of LangChain's `Embeddings` that the store calls. */
export interface Embeddings {
  embedDocuments(texts: string[]): Promise<number[][]>;
  embedQuery(text: string): Promise<number[]>;
}

export interface LangChainIndex extends Omit<EmbeddingIndex, "embed"> {
  readonly embeddings: Embeddings;
}

export function toEmbeddingIndex({
  embeddings,
  fields,
  separateFields = true,
  region,
}: LangChainIndex): EmbeddingIndex {
  return {
    fields,
    separateFields,
    // "" is outside every rule. LangChain's classes, which have a `caller`, may use transports that the guard cannot see.
    region: region ?? findClientRegion(embeddings) ?? ("caller" in embeddings ? "" : undefined),
    embed: (texts, purpose) =>
      purpose === "query"
        ? Promise.all(texts.map((text) => embeddings.embedQuery(text)))
        : embeddings.embedDocuments(texts),
  };
}
