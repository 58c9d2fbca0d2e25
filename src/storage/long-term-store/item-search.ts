/** Searches and ranks items, and lists their namespaces. */

import { AgentmaticError } from "../../errors.ts";
import type {
  ListNamespacesRequest,
  SearchItemsRequest,
  StoreItem,
} from "../../run/api/thread-search-and-store-api.ts";
import { checkCount } from "../../run/request/field-validators.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import { eachDocument } from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { eachSummary } from "../../run/store/document-summaries.ts";
import { compareCodePoints } from "../checkpoint/code-point-order.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { maxScannedItems, type SearchIndex, tooManyItems } from "../checkpoint/search-index-interface.ts";
import { embeddingTexts } from "./embedding-text.ts";
import { compileFilter } from "./item-filter.ts";
import {
  findPartition,
  type ItemAddress,
  loadDocument,
  type Partition,
  readablePartitions,
} from "./item-partitions.ts";
import {
  checkLabels,
  decodeItemRecord,
  type ItemRecord,
  maxNamespaceDepth,
  namespaceKeyPrefix,
} from "./item-record.ts";
import { summarizeItemDocument } from "./item-summary.ts";
import { arePending, bestSimilarity, checkVector, encodeVector } from "./item-vectors.ts";
import type { ItemAccess, ItemVisibility } from "./item-visibility.ts";
import { placeVectors, rewriteItem } from "./rewrite-item.ts";

const maxLimit = 1_000;

const maxOffset = 100_000;

/** Each request may scan the whole prefix, so a filter that rejects the best items must not need many. */
const rankingSizes = [1_000, 16_000, maxScannedItems];

const concurrentLoads = 16;

/** What `SearchIndex.nearest` gives an item that has yet to be embedded. */
const pendingScore = 2;

/** An item that the caller may read, and where it is stored. */
interface FoundItem {
  readonly source: Partition;
  readonly document: StoredDocument;
  readonly record: ItemRecord;
}

export class ItemSearch {
  readonly #saver: Saver;
  readonly #access: ItemAccess;
  readonly #visibility: ItemVisibility;

  constructor(saver: Saver, access: ItemAccess, visibility: ItemVisibility) {
    this.#saver = saver;
    this.#access = access;
    this.#visibility = visibility;
  }

  async search(request: SearchItemsRequest): Promise<StoreItem[]> {
    const { prefix = [], filter = {}, embedding, limit = 10, offset = 0 } = request;
    checkLabels("prefix", prefix);
    if (embedding !== undefined) checkVector("embedding", embedding);
    const end = pageEnd(offset, limit);
    const matches = compileFilter(filter);
    const partition = await findPartition(this.#saver, request);
    const isMatch = (item: StoreItem) =>
      prefix.every((label, at) => item.namespace[at] === label) && matches(item.value);
    const found: StoreItem[] = [];
    const nearest = partition.saver.searchIndex?.nearest;
    if (!embedding || !nearest) {
      for await (const candidate of this.#scan(partition, prefix)) {
        const { item, vectors } = candidate.record;
        if (!isMatch(item) || !this.#visibility.mayShow(candidate.source, candidate.record)) continue;
        const score =
          embedding &&
          (arePending(vectors) ? await this.#embedAndScore(candidate, request) : bestSimilarity(embedding, vectors));
        if (score !== undefined) found.push({ ...item, score });
        else if (!embedding) found.push(item);
        // Drop the items that can no longer be on the page, which bounds memory.
        if (found.length === 2 * end) found.sort(bestFirst).splice(end);
      }
      return found.sort(bestFirst).slice(offset, end);
    }
    for (const source of readablePartitions(partition)) {
      let ranked = 0;
      for await (const [candidate, indexedScore] of this.#rank(source, prefix, embedding, nearest)) {
        const { item } = candidate.record;
        if (!isMatch(item) || (source !== partition && this.#visibility.unexpired(await loadDocument(partition, item))))
          continue;
        if (!this.#visibility.mayShow(source, candidate.record)) continue;
        const isPending = indexedScore === pendingScore;
        const score = isPending ? await this.#embedAndScore(candidate, request) : indexedScore;
        if (score !== undefined) found.push({ ...item, score });
        // Pending items come first whatever their similarity, so they do not count towards a full page.
        if (!isPending && ++ranked === end) break;
      }
    }
    return found.sort((a, b) => b.score! - a.score!).slice(offset, end);
  }

  /**
   * Embeds and saves an item that was written with `reembed`. A search that cannot do so throws `FailedPrecondition`,
   * because the item would otherwise be missing from its results.
   */
  async #embedAndScore(
    { source, document, record }: FoundItem,
    { embedder, embedding }: SearchItemsRequest,
  ): Promise<number | undefined> {
    if (!record.embedded || !embedder || !this.#mayEmbed(record, embedder.region)) throw notEmbedded(record.item);
    const { fields, separateFields } = record.embedded === "default" ? embedder : record.embedded;
    const texts = embeddingTexts(record.item.value, fields, separateFields);
    const vectors = texts.length > 0 ? await embedder.embed(texts) : [];
    for (const vector of vectors) checkVector("index.embed", vector);
    const { inRecord, inIndex } = placeVectors(source.saver, vectors);
    const embedded = { fields, separateFields };
    await rewriteItem(
      this.#access.ports,
      source,
      document,
      { ...decodeItemRecord(document), vectors: inRecord, embedded },
      inIndex,
    );
    return bestSimilarity(embedding!, vectors.map(encodeVector));
  }

  /** A run reads only items whose rule is no stricter than its own, and checks each model call against that. */
  #mayEmbed({ residency }: ItemRecord, modelRegion = ""): boolean {
    return !residency || this.#access.residency !== undefined || allowsRegion(residency, modelRegion);
  }

  async listNamespaces(request: ListNamespacesRequest): Promise<string[][]> {
    const { prefix = [], suffix = [], maxDepth = maxNamespaceDepth, limit = 100, offset = 0 } = request;
    checkLabels("prefix", prefix);
    checkLabels("suffix", suffix);
    checkCount("maxDepth", maxDepth, 1, Number.MAX_SAFE_INTEGER);
    const end = pageEnd(offset, limit);
    const literalPrefix = prefix.includes("*") ? prefix.slice(0, prefix.indexOf("*")) : prefix;
    // Labels have no control characters, so paths joined by NUL sort label by label.
    const paths = new Set<string>();
    for await (const { source, record } of this.#scan(await findPartition(this.#saver, request), literalPrefix)) {
      const { namespace } = record.item;
      const matches =
        startsWithPattern(namespace, prefix) && startsWithPattern(namespace.toReversed(), suffix.toReversed());
      if (matches && this.#visibility.mayShow(source, record)) paths.add(namespace.slice(0, maxDepth).join("\0"));
    }
    return [...paths]
      .sort(compareCodePoints)
      .slice(offset, end)
      .map((path) => path.split("\0"));
  }

  async *#scan(partition: Partition, prefix: readonly string[]): AsyncGenerator<FoundItem, void> {
    const privateAddresses = new Set<string>();
    let scanned = 0;
    for (const source of readablePartitions(partition)) {
      for await (const document of eachCandidate(source, prefix)) {
        if (++scanned > maxScannedItems) throw tooManyItems();
        if (!document) continue;
        const addressHash = document.key.slice(document.key.lastIndexOf("/"));
        const record = !privateAddresses.has(addressHash) && this.#visibility.visible(source, document);
        if (!record) continue;
        if (source.user) privateAddresses.add(addressHash);
        yield { source, document, record };
      }
    }
  }

  async *#rank(
    partition: Partition,
    prefix: readonly string[],
    embedding: readonly number[],
    nearest: NonNullable<SearchIndex["nearest"]>,
  ): AsyncGenerator<[FoundItem, score: number], void> {
    const { saver, zone, tenant, user } = partition;
    const keyPrefix = namespaceKeyPrefix(zone, tenant, prefix, user);
    // An approximate ranking may have missed some of the best items, so a longer one starts from the top again.
    const seen = new Set<string>();
    for (const limit of rankingSizes) {
      const page = await nearest({ keyPrefix, embedding, offset: 0, limit });
      for (const { key, score } of page) {
        if (seen.has(key)) continue;
        seen.add(key);
        if (await this.#visibility.isExcluded(partition, key)) continue;
        const document = await saver.getDocument(key);
        const record = this.#visibility.visible(partition, document);
        if (document && record) yield [{ source: partition, document, record }, score];
      }
      if (page.length < limit) return;
    }
    throw tooManyItems();
  }
}

/** Yields the documents under a namespace prefix, and undefined for each one that its summary excludes. */
async function* eachCandidate(
  { saver, zone, tenant, user, mayAccept }: Partition,
  prefix: readonly string[],
): AsyncGenerator<StoredDocument | undefined, void> {
  const keyPrefix = namespaceKeyPrefix(zone, tenant, prefix, user);
  if (user || !mayAccept) return yield* eachDocument(saver, keyPrefix);
  const keys: string[] = [];
  const loadBatch = () => Promise.all(keys.splice(0).map((key) => saver.getDocument(key)));
  for await (const [key, summary] of eachSummary(saver, keyPrefix, summarizeItemDocument)) {
    if (!mayAccept(summary)) yield undefined;
    else if (keys.push(key) === concurrentLoads) yield* await loadBatch();
  }
  yield* await loadBatch();
}

function pageEnd(offset: number, limit: number): number {
  checkCount("limit", limit, 1, maxLimit);
  checkCount("offset", offset, 0, maxOffset);
  return offset + limit;
}

/** Orders by similarity, if the items have one, and then by their last update. */
function bestFirst(a: StoreItem, b: StoreItem): number {
  return (b.score ?? 0) - (a.score ?? 0) || b.updatedAtMs - a.updatedAtMs || compareCodePoints(a.key, b.key);
}

function startsWithPattern(labels: readonly string[], pattern: readonly string[]): boolean {
  return pattern.length <= labels.length && pattern.every((label, at) => label === "*" || label === labels[at]);
}

function notEmbedded({ namespace, key }: ItemAddress): AgentmaticError {
  const text = `Item "${key}" in ${JSON.stringify(namespace)} was saved without an embedding model, and this search cannot embed it. Put the item again, or search once from a process that has the store, with an index.region that the item's residency rule allows.`;
  return new AgentmaticError("FailedPrecondition", text);
}
