/** The SQL that ranks embeddings by cosine similarity. An item with several vectors has a two-dimensional array. */
import { Buffer } from "node:buffer";

/** Where the embeddings of one length are, and what can rank them. */
export interface VectorSpace {
  /** The quoted schema of the tables. */
  readonly schema: string;
  /** The quoted schema of pgvector. Without it, plain SQL computes the same scores more slowly. */
  readonly extension: string | undefined;
  readonly dimensions: number;
}

/** The keys after `after` and before `before`. */
export interface KeyRange {
  readonly after: string;
  readonly before: string;
}

/** The most candidates that one pass over an HNSW index can keep, which is the limit of `hnsw.ef_search`. */
export const indexCandidates = 1_000;

const hasSeveralVectors = "array_ndims(embedding) = 2";

export const findPgvectorStatement =
  "SELECT extnamespace::regnamespace::text, extversion FROM pg_catalog.pg_extension WHERE extname = 'vector'";

/**
 * Scores the next `$5` items of a key range, and returns the best `$6`. Each row also has the chunk's last key, its size
 * and how many of its items have the query's length. The others get no score, except those that have yet to be embedded.
 */
export function scanStatement(space: VectorSpace, items: "all" | "withSeveralVectors"): string {
  const score = `CASE WHEN embedding = '{{0},{0}}'::real[] THEN 2
    WHEN array_length(embedding, array_ndims(embedding)) <> $4::integer THEN NULL
    WHEN array_ndims(embedding) = 1 THEN ${similarity(space, "embedding", "$3")}
    ELSE (SELECT max(${similarity(space, "ARRAY(SELECT unnest(embedding[i:i]))", "$3")})
      FROM generate_subscripts(embedding, 1) AS i) END`;
  // Appending nothing loads the array once. Otherwise, each function would fetch it from the TOAST table again.
  return `SELECT key, score, max(key) OVER (), count(*) OVER (), count(score) OVER ()
    FROM (SELECT key, ${score} AS score
      FROM (SELECT key, embedding || '{}'::real[] AS embedding FROM ${space.schema}.documents
        WHERE key > $1 AND key < $2 AND ${items === "all" ? "embedding IS NOT NULL" : hasSeveralVectors}
        ORDER BY key LIMIT $5::bigint) AS chunk OFFSET 0) AS scored
    ORDER BY score DESC NULLS LAST, key LIMIT $6::bigint`;
}

/** Returns a row if the document `$1` has an embedding. */
export function hasVectorsStatement(schema: string): string {
  return `SELECT 1 FROM ${schema}.documents WHERE key = $1 AND embedding IS NOT NULL`;
}

/** Returns a row if the key range has more than `$3` items with an embedding. */
export function exceedsCountStatement({ schema }: VectorSpace): string {
  return `SELECT 1 FROM ${schema}.documents WHERE key > $1 AND key < $2 AND embedding IS NOT NULL
    ORDER BY key OFFSET $3::bigint LIMIT 1`;
}

/**
 * The definitions of the indexes for approximate search, by name. They are on expressions, so the columns do not depend
 * on pgvector.
 */
export function vectorIndexes(space: VectorSpace): Readonly<Record<string, string>> {
  const { schema, extension, dimensions } = space;
  return {
    documents_several_vectors: `${schema}.documents (key) WHERE ${hasSeveralVectors}`,
    [`documents_nearest_${dimensions}`]: `${schema}.documents
      USING hnsw ((${indexedVector(space, "embedding")}) ${extension}.halfvec_cosine_ops) WHERE ${hasOneVector(space)}`,
  };
}

/**
 * Finds candidates among the items with one vector in the HNSW index, and scores them at full precision. The settings
 * apply only to statements sent together with them, and those can have no parameters.
 */
export function indexSearchStatement(space: VectorSpace, range: KeyRange, vector: readonly number[]): string {
  const query = `'${vectorLiteral(vector)}'`;
  // The planner ignores the cost of loading embeddings, so it must be kept from sorting the key range instead.
  return `SET LOCAL enable_seqscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off;
    SET LOCAL hnsw.ef_search = ${indexCandidates}; SET LOCAL hnsw.iterative_scan = relaxed_order;
    SELECT key, ${similarity(space, "embedding", query)} FROM (SELECT key, embedding FROM ${space.schema}.documents
      WHERE ${hasOneVector(space)} AND key > ${textLiteral(range.after)} AND key < ${textLiteral(range.before)}
      ORDER BY ${indexedVector(space, "embedding")} OPERATOR(${space.extension}.<=>) ${indexedVector(space, `${query}::real[]`)}
      LIMIT ${indexCandidates}) AS candidates`;
}

export function vectorLiteral(vector: readonly number[]): string {
  return `{${vector.map(Math.fround)}}`;
}

function similarity({ extension }: VectorSpace, stored: string, queryText: string): string {
  const query = `${queryText}::text::real[]`;
  return extension
    ? `coalesce(nullif(1 - ${extension}.cosine_distance(${stored}::${extension}.vector, (SELECT ${query}::${extension}.vector)), 'NaN'), 0)`
    : `(SELECT coalesce(sum(a * b) / nullif(sqrt(sum(a * a) * sum(b * b)), 0), 0)
        FROM unnest(${stored}::float8[], (SELECT ${query}::float8[])) AS pair(a, b))`;
}

function hasOneVector({ dimensions }: VectorSpace): string {
  return `array_dims(embedding) = '[1:${dimensions}]'`;
}

/** Half precision halves the index, and doubles the length that it accepts. Normalizing keeps every value in its range. */
function indexedVector({ extension, dimensions }: VectorSpace, array: string): string {
  return `${extension}.l2_normalize(${array}::${extension}.vector)::${extension}.halfvec(${dimensions})`;
}

function textLiteral(text: string): string {
  return `convert_from(decode('${Buffer.from(text).toString("hex")}', 'hex'), 'UTF8') COLLATE "C"`;
}
