/** The retriever and reranker interfaces. */

/** A document or document chunk. It is stored in the thread, so it must be serializable. */
export interface RetrievedDocument {
  /** A stable ID that citations refer to. */
  readonly id: string;
  readonly text: string;
  /** The relevance, on any scale. Higher is better. */
  readonly score?: number;
  readonly metadata?: Readonly<Record<string, unknown>>;
}

/** Passed to a retriever with each query. */
export interface RetrieveOptions {
  /** Aborts when the run stops. Pass it to any request that you make. */
  readonly signal: AbortSignal;
  /** The maximum number of documents to return. */
  readonly limit: number;
}

/** A vector store, a search service, a database, or `keywordRetriever`. */
export interface Retriever {
  /** Returns the matching documents, most relevant first. */
  retrieve(
    query: string,
    options: RetrieveOptions,
  ): readonly RetrievedDocument[] | Promise<readonly RetrievedDocument[]>;
}

/** Returns the documents to keep, most relevant first. Only their order, `id` and `score` are used. */
export type Reranker = (
  query: string,
  documents: readonly RetrievedDocument[],
  options: RetrieveOptions,
) => readonly RetrievedDocument[] | Promise<readonly RetrievedDocument[]>;
