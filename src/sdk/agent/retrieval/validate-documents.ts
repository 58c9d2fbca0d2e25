/** Validates the documents that a retriever or reranker returns. */
import { invalid } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { RetrievedDocument } from "./retriever-interface.ts";

/** Returns the first `limit` distinct documents. Throws `InvalidArgument` with the path of a malformed one. */
export function readDocuments(value: unknown, limit: number): readonly RetrievedDocument[] {
  if (!Array.isArray(value)) throw invalid("retriever", "must return an array of documents");
  const byId = new Map<string, RetrievedDocument>();
  for (const [index, entry] of value.entries()) {
    if (byId.size >= limit) break;
    const path = `retriever: documents[${index}]`;
    if (!isObject(entry)) throw invalid(path, "must be an object with id and text");
    const { id, text, score, metadata } = entry;
    if (typeof id !== "string" || id === "") throw invalid(`${path}.id`, "must be a non-empty string");
    if (typeof text !== "string") throw invalid(`${path}.text`, "must be a string");
    if (score !== undefined && typeof score !== "number") throw invalid(`${path}.score`, "must be a number");
    if (metadata !== undefined && !isObject(metadata)) throw invalid(`${path}.metadata`, "must be an object");
    // Keep only the highest-ranked occurrence of a duplicate.
    if (byId.has(id)) continue;
    byId.set(id, { id, text, ...(score === undefined ? {} : { score }), ...(metadata ? { metadata } : {}) });
  }
  return [...byId.values()];
}

/** Returns the retrieved documents in the reranker's order. Throws `InvalidArgument` for an unknown document. */
export function readRanking(value: unknown, documents: readonly RetrievedDocument[]): readonly RetrievedDocument[] {
  if (!Array.isArray(value)) throw invalid("reranker", "must return an array of documents");
  const known = new Map(documents.map((document) => [document.id, document]));
  const ranked = new Map<string, RetrievedDocument>();
  for (const [index, entry] of value.entries()) {
    const { id, score } = isObject(entry) ? entry : {};
    const document = typeof id === "string" ? known.get(id) : undefined;
    if (!document) throw invalid(`reranker: documents[${index}]`, "is not one of the documents passed to the reranker");
    if (ranked.has(document.id)) continue;
    ranked.set(document.id, typeof score === "number" ? { ...document, score } : document);
  }
  return [...ranked.values()];
}
