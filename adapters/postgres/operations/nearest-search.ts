/**
 * Ranks the embeddings under a key prefix. A scan gives the exact ranking, in chunks that each fit the statement timeout.
 * A prefix that is too large to scan quickly is searched through an HNSW index instead, if the server has pgvector.
 */
import { compareCodePoints } from "../../../src/storage/checkpoint/code-point-order.ts";
import {
  maxScannedItems,
  type NearestQuery,
  type ScoredKey,
  tooManyItems,
} from "../../../src/storage/checkpoint/search-index-interface.ts";
import { isStatementTimeout } from "../connection/errors.ts";
import {
  exceedsCountStatement,
  findPgvectorStatement,
  indexCandidates,
  indexSearchStatement,
  type KeyRange,
  scanStatement,
  type VectorSpace,
  vectorLiteral,
} from "../sql/nearest.ts";
import { nameRow, nameRows, type Rows } from "../sql/rows.ts";
import { VectorIndex, type VectorIndexOptions } from "./vector-index.ts";

export interface NearestSearchOptions extends VectorIndexOptions {
  /** A prefix whose vectors have more numbers than this is searched through the index. */
  readonly maxExactValues?: number;
}

interface Pgvector {
  /** The quoted schema of the extension. Undefined if it is not installed. */
  readonly extension: string | undefined;
  /** Versions before 0.8 cannot continue an index scan until enough items pass a filter. */
  readonly hasIterativeScans: boolean;
}

interface Search {
  readonly space: VectorSpace;
  readonly range: KeyRange;
  readonly embedding: readonly number[];
  readonly count: number;
}

/** 65,000 vectors of 1,536 dimensions, which take about a second to scan. */
const defaultMaxExactValues = 100_000_000;
/** The limit of an HNSW index on `halfvec`. */
const maxIndexedDimensions = 4_000;
/** Each keeps a statement at about a tenth of the default timeout. */
const valuesPerChunk = { pgvector: 8_000_000, plain: 750_000 } as const;
const maxItemsPerChunk = 5_000;
const chunkShrinkFactor = 8;

export class NearestSearch {
  readonly #options: NearestSearchOptions;
  readonly #indexesByDimensions: Map<number, VectorIndex> = new Map();
  #pgvector: Pgvector | undefined;

  constructor(options: NearestSearchOptions) {
    this.#options = options;
  }

  /** Throws `InvalidArgument` if it would have to scan more than `maxScannedItems`. */
  async rank({ keyPrefix, embedding, offset, limit }: NearestQuery): Promise<readonly ScoredKey[]> {
    this.#pgvector ??= await findPgvector(this.#options);
    const space = {
      schema: `"${this.#options.name}"`,
      extension: this.#pgvector.extension,
      dimensions: embedding.length,
    };
    const range = { after: keyPrefix, before: keyPrefix.replace(/\/$/, "0") };
    const search = { space, range, embedding, count: offset + limit };
    const best = (await this.#searchIndex(search)) ?? (await this.#scan(search, "all"));
    return best.slice(offset);
  }

  /** Returns undefined if the search should scan instead. */
  async #searchIndex(search: Search): Promise<ScoredKey[] | undefined> {
    const { space, range, embedding, count } = search;
    const index = this.#indexFor(space);
    if (count > indexCandidates || !(await index?.exists())) return undefined;
    const { client } = this.#options;
    let candidates: Rows;
    try {
      const large = await client.run(exceedsCountStatement(space), [
        range.after,
        range.before,
        this.#maxExactItems(space),
      ]);
      if (large.length === 0) return undefined;
      // The driver returns one result for the settings, and one for the query.
      candidates = (await client.run(indexSearchStatement(space, range, embedding), [])).at(-1) as Rows;
    } catch (thrown) {
      if (!isStatementTimeout(thrown)) throw thrown;
      index?.forget();
      return undefined;
    }
    // The index gives up if nearly all close vectors are under other prefixes.
    if (candidates.length < indexCandidates) return undefined;
    return keepBest([...toScoredKeys(candidates), ...(await this.#scan(search, "withSeveralVectors"))], count);
  }

  async #scan(
    { space, range, embedding, count }: Search,
    items: Parameters<typeof scanStatement>[1],
  ): Promise<ScoredKey[]> {
    const [statement, vector] = [scanStatement(space, items), vectorLiteral(embedding)];
    const maxExactItems = this.#maxExactItems(space);
    const values = valuesPerChunk[space.extension ? "pgvector" : "plain"];
    let chunkSize = Math.min(maxItemsPerChunk, Math.ceil(values / space.dimensions));
    let best: ScoredKey[] = [];
    for (let after = range.after, scored = 0; ; ) {
      let rows: Rows;
      try {
        rows = await this.#options.client.run(statement, [
          after,
          range.before,
          vector,
          space.dimensions,
          chunkSize,
          count,
        ]);
      } catch (thrown) {
        // Items with many vectors, a cold disk or a busy server make a chunk slower.
        if (!isStatementTimeout(thrown) || chunkSize === 1) throw thrown;
        chunkSize = Math.ceil(chunkSize / chunkShrinkFactor);
        continue;
      }
      if (rows.length === 0) return best;
      const chunk = nameRow(["key", "score", "lastKey", "size", "scored"], rows[0]);
      const wasSmall = scored <= maxExactItems;
      scored += Number(chunk.scored);
      if (wasSmall && scored > maxExactItems) await this.#indexFor(space)?.requestBuild();
      if (scored > maxScannedItems) throw tooManyItems();
      best = keepBest([...best, ...toScoredKeys(rows)], count);
      if (Number(chunk.size) < chunkSize) return best;
      after = String(chunk.lastKey);
    }
  }

  #maxExactItems({ dimensions }: VectorSpace): number {
    const { maxExactValues = defaultMaxExactValues } = this.#options;
    return Math.min(maxScannedItems, Math.floor(maxExactValues / dimensions));
  }

  #indexFor(space: VectorSpace): VectorIndex | undefined {
    if (!this.#pgvector?.hasIterativeScans || space.dimensions > maxIndexedDimensions) return undefined;
    const index = this.#indexesByDimensions.get(space.dimensions) ?? new VectorIndex(this.#options, space);
    this.#indexesByDimensions.set(space.dimensions, index);
    return index;
  }
}

/** Enables the extension first, if the role may. */
async function findPgvector({ client }: NearestSearchOptions): Promise<Pgvector> {
  await client.run("CREATE EXTENSION IF NOT EXISTS vector", []).catch(() => undefined);
  const [row] = await client.run(findPgvectorStatement, []);
  if (!row) return { extension: undefined, hasIterativeScans: false };
  const { schema, version } = nameRow(["schema", "version"], row);
  return { extension: String(schema), hasIterativeScans: !/^0\.[0-7]\./.test(String(version)) };
}

function toScoredKeys(rows: Rows): ScoredKey[] {
  return nameRows(["key", "score"], rows)
    .filter(({ score }) => score !== null)
    .map(({ key, score }) => ({ key: String(key), score: Number(score) }));
}

function keepBest(scored: ScoredKey[], count: number): ScoredKey[] {
  return scored.sort((a, b) => b.score - a.score || compareCodePoints(a.key, b.key)).slice(0, count);
}
