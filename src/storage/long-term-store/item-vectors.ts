/** Validates embeddings, and keeps them inside the item's record for savers that cannot rank vectors themselves. */

import { invalid } from "../../errors.ts";
import type { PutItemRequest } from "../../run/api/thread-search-and-store-api.ts";
import { checkBoolean } from "../../run/request/field-validators.ts";
import { fromBase64, toBase64 } from "../checkpoint/codec/base64.ts";
import { maxEmbeddingsPerItem } from "./embedding-text.ts";

type Vector = readonly number[];

/** The limit of pgvector's `vector` type. */
const maxDimensions = 16_000;
const floatBytes = Float32Array.BYTES_PER_ELEMENT;

/**
 * Stands in for the vectors of an item that was written with `reembed`. Having it in their place lets a vector index find
 * such items without another query.
 */
export const pendingVectors: readonly Vector[] = [[0], [0]];
const encodedPendingVectors = "AAAAAA==,AAAAAA==";

export function arePending(encoded: readonly string[] | undefined): boolean {
  return encoded?.length === pendingVectors.length && encoded.join() === encodedPendingVectors;
}

/** Returns all vectors of a write. Throws `InvalidArgument` if one is invalid. */
export function readVectors(request: PutItemRequest): Vector[] {
  const { embedding, extraEmbeddings = [], keepEmbedding = false, reembed = false } = request;
  checkBoolean("reembed", reembed);
  if (reembed && (embedding || keepEmbedding))
    throw invalid("reembed", "cannot be combined with embedding or keepEmbedding");
  checkBoolean("keepEmbedding", keepEmbedding);
  if (keepEmbedding && embedding) throw invalid("keepEmbedding", "cannot be combined with embedding");
  if (embedding !== undefined) checkVector("embedding", embedding);
  if (!Array.isArray(extraEmbeddings) || extraEmbeddings.length >= maxEmbeddingsPerItem)
    throw invalid("extraEmbeddings", `must be a list of at most ${maxEmbeddingsPerItem - 1} vectors`);
  for (const vector of extraEmbeddings) {
    checkVector("extraEmbeddings", vector);
    if (vector.length !== embedding?.length) throw invalid("extraEmbeddings", "must have the same length as embedding");
  }
  return embedding ? [embedding, ...extraEmbeddings] : [];
}

export function checkVector(field: string, vector: unknown): void {
  const isFloat = (value: unknown) => typeof value === "number" && Number.isFinite(Math.fround(value));
  if (!Array.isArray(vector) || vector.length === 0 || vector.length > maxDimensions || !vector.every(isFloat))
    throw invalid(field, `must be 1 to ${maxDimensions} finite numbers`);
}

/** Encodes little-endian 32-bit floats as base64. */
export function encodeVector(vector: Vector): string {
  const view = new DataView(new ArrayBuffer(vector.length * floatBytes));
  for (const [at, value] of vector.entries()) view.setFloat32(at * floatBytes, value, true);
  return toBase64(new Uint8Array(view.buffer));
}

export function decodeVector(encoded: string): Vector {
  const { buffer, byteOffset, length } = fromBase64(encoded);
  const view = new DataView(buffer, byteOffset);
  return Array.from({ length: length / floatBytes }, (_, at) => view.getFloat32(at * floatBytes, true));
}

/** Returns the highest cosine similarity, or undefined if no encoded vector has the query's length. */
export function bestSimilarity(query: Vector, encoded: readonly string[] = []): number | undefined {
  const comparable = encoded.map(fromBase64).filter(({ length }) => length === query.length * floatBytes);
  const scores = comparable.map(({ buffer, byteOffset }) => cosineSimilarity(query, new DataView(buffer, byteOffset)));
  return scores.length > 0 ? Math.max(...scores) : undefined;
}

/** As in LangGraph, a zero vector scores 0. */
function cosineSimilarity(query: Vector, stored: DataView): number {
  let [dotProduct, querySquares, storedSquares] = [0, 0, 0];
  for (let at = 0; at < query.length; at++) {
    const a = Math.fround(query[at]!);
    const b = stored.getFloat32(at * floatBytes, true);
    dotProduct += a * b;
    querySquares += a * a;
    storedSquares += b * b;
  }
  return dotProduct / Math.sqrt(querySquares * storedSquares) || 0;
}
