/**
 * An in-memory keyword retriever.
 *
 * It ranks with BM25, following S. Robertson and H. Zaragoza, "The Probabilistic Relevance Framework: BM25 and Beyond"
 * (2009), section 3.5, with the Robertson/Spärck Jones term weight of section 3.2. As in Lucene, adding 1 inside the
 * logarithm keeps the weight of common terms positive.
 */
import { invalid } from "../../../errors.ts";
import type { RetrievedDocument, Retriever } from "./retriever-interface.ts";
import { readDocuments } from "./validate-documents.ts";

/** Options for `keywordRetriever`. */
export interface KeywordOptions {
  /** The BM25 term frequency saturation. Default 1.2. */
  readonly k1?: number;
  /** The BM25 document length normalization, from 0 to 1. Default 0.75. */
  readonly b?: number;
  /** The tokenizer. The default extracts runs of letters and digits, ignoring case and accents. */
  readonly words?: (text: string) => readonly string[];
}

/** An inverted index entry: a document's index and the term's frequency in it. */
type Posting = readonly [document: number, count: number];

/**
 * Creates a retriever that ranks in-memory documents with BM25. It needs no embeddings or vector store.
 *
 * @throws `InvalidArgument` if an option or document is invalid, or two documents share an ID.
 */
export function keywordRetriever(documents: readonly RetrievedDocument[], options: KeywordOptions = {}): Retriever {
  const { k1 = 1.2, b = 0.75, words = tokenize } = options;
  if (!(k1 >= 0 && Number.isFinite(k1))) throw invalid("k1", "must be a non-negative number");
  if (!(b >= 0 && b <= 1)) throw invalid("b", "must be a number from 0 to 1");
  if (typeof words !== "function") throw invalid("words", "must be a function");
  const all = readAll(documents);
  const postings = new Map<string, Posting[]>();
  const lengths = all.map(({ text }, position) => indexDocument(postings, position, words(text)));
  const meanLength = lengths.reduce((sum, length) => sum + length, 0) / Math.max(1, lengths.length);
  const norms = lengths.map((length) => k1 * (1 - b + (b * length) / (meanLength || 1)));
  return {
    retrieve: (query, { limit }) => {
      const scores = new Map<number, number>();
      for (const word of new Set(words(query))) {
        const found = postings.get(word) ?? [];
        const weight = Math.log(1 + (all.length - found.length + 0.5) / (found.length + 0.5));
        for (const [position, count] of found) {
          const gain = (weight * count * (k1 + 1)) / (count + norms[position]!);
          scores.set(position, (scores.get(position) ?? 0) + gain);
        }
      }
      const best = [...scores].sort(
        ([position, score], [otherPosition, other]) => other - score || position - otherPosition,
      );
      return best.slice(0, limit).map(([position, score]) => ({ ...all[position]!, score }));
    },
  };
}

function readAll(documents: readonly RetrievedDocument[]): readonly RetrievedDocument[] {
  const all = readDocuments(documents, Number.POSITIVE_INFINITY);
  if (all.length === documents.length) return all;
  const seen = new Set<string>();
  const duplicateIndex = documents.findIndex(({ id }) => seen.size === seen.add(id).size);
  throw invalid(`documents[${duplicateIndex}].id`, `another document has the id "${documents[duplicateIndex]?.id}"`);
}

/** Adds a document to the inverted index and returns its word count. */
function indexDocument(postings: Map<string, Posting[]>, position: number, words: readonly string[]): number {
  const counts = new Map<string, number>();
  for (const word of words) counts.set(word, (counts.get(word) ?? 0) + 1);
  for (const [word, count] of counts) {
    const list = postings.get(word);
    if (list) list.push([position, count]);
    else postings.set(word, [[position, count]]);
  }
  return words.length;
}

function tokenize(text: string): readonly string[] {
  const plain = text
    .normalize("NFKD")
    .replaceAll(/\p{Mn}+/gu, "")
    .toLowerCase();
  return plain.match(/[\p{L}\p{N}]+/gu) ?? [];
}
