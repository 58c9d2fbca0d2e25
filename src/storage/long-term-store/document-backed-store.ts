/** Implements the long-term store on the documents of any saver. */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type {
  ItemRequest,
  ItemScope,
  ItemsApi,
  ListNamespacesRequest,
  PutItemRequest,
  SearchItemsRequest,
  StoreItem,
} from "../../run/api/thread-search-and-store-api.ts";
import { checkTenant, type Owned } from "../../run/owner.ts";
import { checkJsonObject } from "../../run/request/check-metadata.ts";
import { checkContext, checkCount } from "../../run/request/field-validators.ts";
import { allowsRegion, intersectRules, withCurrentZones } from "../../run/residency/rule.ts";
import { Zones } from "../../run/residency/zones.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import { cachedIdentity } from "../../run/store/cached-identity.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { deleteIndexEntries, writeIndexedDocument } from "../../run/store/document-index.ts";
import { eachDocument, retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import type { DocumentPut, StoredDocument } from "../../run/store/document-store-interface.ts";
import { deleteSummary, eachSummary, findSummary, writeSummary } from "../../run/store/document-summaries.ts";
import { langgraphTenant } from "../../run/store/langgraph-thread-ids.ts";
import { compareCodePoints } from "../checkpoint/code-point-order.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { maxScannedItems, type SearchIndex, tooManyItems } from "../checkpoint/search-index-interface.ts";
import { embeddingTexts } from "./embedding-text.ts";
import { compileFilter } from "./item-filter.ts";
import { addWriter, gainsOwner, peopleWhoWrote, threadOfItem } from "./item-owners.ts";
import {
  checkLabels,
  decodeItemRecord,
  encodeItemRecord,
  type ItemRecord,
  isExpired,
  isPlaceholder,
  itemKey,
  maxNamespaceDepth,
  namespaceKeyPrefix,
} from "./item-record.ts";
import { reserveItem, revokeReservation } from "./item-reservations.ts";
import { type ItemSummary, summarizeItem, summarizeItemDocument } from "./item-summary.ts";
import { arePending, bestSimilarity, checkVector, encodeVector, pendingVectors, readVectors } from "./item-vectors.ts";

/** Leaves room in the document for the namespace, the key and the residency rule. */
const maxValueBytes = 5_000_000;
const maxLimit = 1_000;
const maxOffset = 100_000;
const maxTtlMs = 100 * 365 * 24 * 60 * 60 * 1000;
/** A refresh rewrites the item, so reads skip it until this share of the TTL has passed. */
const minRefreshShare = 0.01;
/** Each request may scan the whole prefix, so a filter that rejects the best items must not need many. */
const rankingSizes = [1_000, 16_000, maxScannedItems];
const concurrentLoads = 16;
/** The reservation and the value. */
const writesPerPut = 2;
/** What `SearchIndex.nearest` gives an item that has yet to be embedded. */
const pendingScore = 2;

/** Who uses the store. */
export interface ItemAccess extends Owned {
  readonly ports: Pick<Ports, "clock" | "ids">;
  /** Whether an item with this residency rule may be read, replaced or deleted. */
  readonly allows: (rule: ResidencyRule) => boolean;
  /** An item that is bound to a zone follows its current definition. Default: the built-in zones. */
  readonly zones?: Zones | undefined;
  /** The rule that written items are bound to. */
  readonly residency?: ResidencyRule | undefined;
  /**
   * Throws if the writer may no longer write. It runs between reading an item's version and the conditional write, so a
   * successor's write either precedes the check or causes a conflict, which repeats the check.
   */
  readonly checkWriter?: (() => Promise<void>) | undefined;
}

/** The shared items of one tenant, or the private items of one of its users, in one zone's store. */
interface Partition extends Pick<ItemScope, "user" | "accepts" | "mayAccept"> {
  readonly saver: Saver;
  readonly zone: string;
  readonly region: string;
  readonly tenant: string;
}

/** An item that the caller may read, and where it is stored. */
interface FoundItem {
  readonly source: Partition;
  readonly document: StoredDocument;
  readonly record: ItemRecord;
}

type ItemAddress = Pick<ItemRequest, "namespace" | "key">;

export class DocumentBackedStore implements ItemsApi {
  readonly #saver: Saver;
  readonly #access: ItemAccess;
  /** A scan meets the same few rules many times. */
  readonly #currentRules: Map<string, ResidencyRule> = new Map();

  constructor(saver: Saver, access: ItemAccess) {
    this.#saver = saver;
    this.#access = access;
  }

  async getItem(request: ItemRequest): Promise<StoreItem | null> {
    for (const partition of readablePartitions(await this.#partition(request))) {
      const document = await this.#loadOrReject(partition, request);
      const record = this.#open(partition, document);
      if (record && request.refreshTtl) await this.#refreshTtl(partition, document!, record.item);
      if (record) return record.item;
    }
    return null;
  }

  async putItem(request: PutItemRequest): Promise<void> {
    const { namespace, key, value, ttlMs, ifUpdatedAtMs, keepEmbedding, reembed } = request;
    const { ports, residency } = this.#access;
    const partition = await this.#partition(request);
    const { saver, zone, region, tenant, user } = partition;
    const documentKey = itemKey(zone, tenant, namespace, key, user);
    // A private item is its user's, even if the application wrote it.
    const writer = user && tenant !== langgraphTenant ? { caller: tenant || user, user, tenant } : this.#access;
    checkJsonObject("value", value, maxValueBytes);
    if (ttlMs !== undefined) checkCount("ttlMs", ttlMs, 1, maxTtlMs);
    if (ifUpdatedAtMs !== undefined) checkCount("ifUpdatedAtMs", ifUpdatedAtMs, 0, Number.MAX_SAFE_INTEGER);
    const givenVectors = readVectors(request);
    if (residency && !allowsRegion(residency, region)) {
      throw new AgentmaticError(
        "ResidencyViolation",
        `Cannot save the item: its residency rule does not allow the store's region "${region}".`,
      );
    }
    const isWritten = await retryOnConflict(async () => {
      const document = await this.#loadOrReject(partition, request);
      const own = this.#open(partition, document);
      const previous = own ?? (await this.#findShared(partition, { namespace, key }));
      if (ifUpdatedAtMs !== undefined && ifUpdatedAtMs !== (previous?.item.updatedAtMs ?? 0)) return false;
      if ((keepEmbedding || reembed) && previous !== own) {
        const text = "The item is shared, and a private copy cannot keep its embedding. Edit it without a user.";
        throw new AgentmaticError("FailedPrecondition", text);
      }
      const kept = keepEmbedding ? own : undefined;
      const isPending = reembed && (!own || (await isSearchable(saver, documentKey, own)));
      if (isPending && own && !own.embedded) throw unknownIndexedFields();
      const vectors = isPending ? pendingVectors : givenVectors;
      const { inRecord, inIndex } = placeVectors(saver, vectors);
      const inherited = keepEmbedding || reembed ? own?.embedded : undefined;
      const embedded = reembed && !own ? "default" : (request.embeddedFields ?? inherited);
      const isLeftOut = !kept && vectors.length === 0 && saver.searchIndex?.nearest !== undefined;
      const nowMs = ports.clock.wallMs();
      // `ifUpdatedAtMs` must detect every write, even within one millisecond or from a slower clock.
      const updatedAtMs = Math.max(Math.floor(nowMs), (previous?.item.updatedAtMs ?? 0) + 1);
      const times = { createdAtMs: previous?.item.createdAtMs ?? updatedAtMs, updatedAtMs };
      const item = { namespace, key, value, ...times, ...(ttlMs === undefined ? {} : { expiresAtMs: nowMs + ttlMs }) };
      const record: ItemRecord = {
        item,
        residency: intersectRules(previous?.residency, residency),
        ...addWriter(own, writer),
        vectors: kept ? kept.vectors : inRecord,
        embedded: embedded ?? (isLeftOut ? false : undefined),
      };
      const hasNewOwner = (!own && tenant !== "") || gainsOwner(documentKey, own, record);
      const expected = await this.#prepareWrite(saver, documentKey, document, hasNewOwner);
      const fields = { threadId: threadOfItem(documentKey, record) };
      const version = await writeIndexedDocument(
        saver,
        {
          key: documentKey,
          version: ports.ids.next(),
          expected,
          value: encodeItemRecord(record),
          ...(!kept && inIndex),
        },
        { fields, previous: fields, nowMs },
      );
      if (hasSummary(partition, item))
        await writeSummary(
          saver,
          { key: documentKey, version },
          summarizeItem(documentKey, record),
          document?.version ?? null,
        );
      return true;
    }, writesPerPut);
    if (!isWritten)
      throw new AgentmaticError(
        "Conflict",
        `ifUpdatedAtMs: the item has changed since ${ifUpdatedAtMs}. Read it again and retry.`,
      );
  }

  /** Checks the writer, and returns the version that its write must replace. */
  async #prepareWrite(
    saver: Saver,
    key: DocumentKey,
    document: StoredDocument | undefined,
    hasNewOwner: boolean,
  ): Promise<string | null> {
    const { checkWriter, ports } = this.#access;
    const reserved = checkWriter && hasNewOwner ? await reserveItem(saver, key, document, ports.ids) : undefined;
    try {
      await checkWriter?.();
    } catch (thrown) {
      // A reservation that stays behind affects no read or write.
      if (reserved) await revokeReservation(saver, key, ports.ids).catch(() => {});
      throw thrown;
    }
    return reserved ?? document?.version ?? null;
  }

  /** A user also deletes a shared item that only this user wrote, which would otherwise reappear. */
  async deleteItem(request: ItemRequest): Promise<void> {
    const partition = await this.#partition(request);
    const shared = await this.#findShared(partition, request);
    const writers = new Set(shared && peopleWhoWrote(shared, partition.tenant));
    if (writers.size === 1 && writers.has(partition.user!)) await this.#delete(sharedPartition(partition), request);
    else if (shared && !(await hasItem(partition, request))) {
      const text = "The item is shared with other users. Delete it without per-user memory.";
      throw new AgentmaticError("PermissionDenied", text);
    }
    await this.#delete(partition, request);
  }

  async #delete(partition: Partition, address: ItemAddress): Promise<void> {
    const { saver } = partition;
    await retryOnConflict(async () => {
      const document = await this.#loadOrReject(partition, address);
      const record = this.#open(partition, document);
      if (!document) return;
      await this.#access.checkWriter?.();
      await saver.deleteDocument(document.key, document.version);
      await deleteIndexEntries(saver, { ...document, threadId: record && threadOfItem(document.key, record) });
      if (hasSummary(partition, address)) await deleteSummary(saver, document.key);
    });
  }

  async #refreshTtl(
    partition: Partition,
    document: StoredDocument,
    { expiresAtMs, updatedAtMs }: StoreItem,
  ): Promise<void> {
    if (expiresAtMs === undefined) return;
    const { clock } = this.#access.ports;
    const { ttlMs = expiresAtMs - updatedAtMs, ...record } = decodeItemRecord(document);
    const nowMs = clock.wallMs();
    if (nowMs + ttlMs - expiresAtMs < ttlMs * minRefreshShare) return;
    const refreshed = { ...record, ttlMs, item: { ...record.item, expiresAtMs: nowMs + ttlMs } };
    await this.#rewrite(partition, document, refreshed);
  }

  /** Saves what a read has derived, without changing the item's value or owners. A concurrent write or delete wins. */
  async #rewrite(
    partition: Partition,
    document: StoredDocument,
    record: ItemRecord,
    inIndex?: PlacedVectors["inIndex"],
  ): Promise<void> {
    const { clock, ids } = this.#access.ports;
    const value = encodeItemRecord(record);
    const write = { key: document.key as DocumentKey, version: ids.next(), expected: document.version, value };
    try {
      const indexing = { fields: {}, previous: {}, nowMs: clock.wallMs() };
      await writeIndexedDocument(partition.saver, { ...write, ...inIndex }, indexing);
      if (hasSummary(partition, record.item))
        await writeSummary(partition.saver, write, summarizeItem(write.key, record), write.expected);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
    }
  }

  async searchItems(request: SearchItemsRequest): Promise<StoreItem[]> {
    const items = await this.#search(request);
    for (const { namespace, key, expiresAtMs } of request.refreshTtl ? items : [])
      if (expiresAtMs !== undefined) await this.getItem({ ...request, namespace, key });
    return items;
  }

  async #search(request: SearchItemsRequest): Promise<StoreItem[]> {
    const { prefix = [], filter = {}, embedding, limit = 10, offset = 0 } = request;
    checkLabels("prefix", prefix);
    if (embedding !== undefined) checkVector("embedding", embedding);
    const end = pageEnd(offset, limit);
    const matches = compileFilter(filter);
    const partition = await this.#partition(request);
    const isMatch = (item: StoreItem) =>
      prefix.every((label, at) => item.namespace[at] === label) && matches(item.value);
    const found: StoreItem[] = [];
    const nearest = partition.saver.searchIndex?.nearest;
    if (!embedding || !nearest) {
      for await (const candidate of this.#scan(partition, prefix)) {
        const { item, vectors } = candidate.record;
        if (!isMatch(item)) continue;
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
        if (!isMatch(item) || (source !== partition && this.#unexpired(await loadDocument(partition, item)))) continue;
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
    await this.#rewrite(source, document, { ...decodeItemRecord(document), vectors: inRecord, embedded }, inIndex);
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
    for await (const { record } of this.#scan(await this.#partition(request), literalPrefix)) {
      const { namespace } = record.item;
      const matches =
        startsWithPattern(namespace, prefix) && startsWithPattern(namespace.toReversed(), suffix.toReversed());
      if (matches) paths.add(namespace.slice(0, maxDepth).join("\0"));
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
        const record = !privateAddresses.has(addressHash) && this.#visible(source, document);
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
        if (await this.#isExcluded(partition, key)) continue;
        const document = await saver.getDocument(key);
        const record = this.#visible(partition, document);
        if (document && record) yield [{ source: partition, document, record }, score];
      }
      if (page.length < limit) return;
    }
    throw tooManyItems();
  }

  /** Returns the shared item that a user's private one would hide. */
  async #findShared(partition: Partition, address: ItemAddress): Promise<ItemRecord | undefined> {
    const shared = sharedPartition(partition);
    if (!partition.user || (await this.#isExcluded(shared, keyOf(shared, address)))) return undefined;
    return this.#visible(shared, await loadDocument(shared, address));
  }

  /** Throws `NotFound` if the item's summary shows that it is someone else's. */
  async #loadOrReject(partition: Partition, address: ItemAddress): Promise<StoredDocument | undefined> {
    const key = keyOf(partition, address);
    if (await this.#isExcluded(partition, key)) throw itemNotFound();
    return await partition.saver.getDocument(key);
  }

  async #isExcluded({ saver, user, mayAccept }: Partition, key: string): Promise<boolean> {
    const summary = mayAccept && !user && (await findSummary<ItemSummary>(saver, key));
    if (!summary || mayAccept(summary)) return false;
    // Anyone may reuse the address of an expired item.
    return summary.expiresAtMs === undefined || summary.expiresAtMs > this.#access.ports.clock.wallMs();
  }

  /** Throws `NotFound` if `accepts` rejects the item, and `ResidencyViolation` if its rule excludes this user. */
  #open(partition: Partition, document: StoredDocument | undefined): ItemRecord | undefined {
    const record = this.#unexpired(document);
    if (record && !isAccepted(partition, record)) throw itemNotFound();
    if (!record?.residency || this.#access.allows(record.residency)) return record;
    const text =
      "The item has a residency rule. Use it from inside its regions, and in runs whose rule is at least as strict.";
    throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency" } });
  }

  #visible(partition: Partition, document: StoredDocument | undefined): ItemRecord | undefined {
    const record = this.#unexpired(document);
    const isAllowed = record && (!record.residency || this.#access.allows(record.residency));
    return isAllowed && isAccepted(partition, record) ? record : undefined;
  }

  #unexpired(document: StoredDocument | undefined): ItemRecord | undefined {
    const record = document && decodeItemRecord(document);
    if (!record || isExpired(record, this.#access.ports.clock.wallMs())) return undefined;
    return record.residency ? { ...record, residency: this.#currentRule(record.residency) } : record;
  }

  #currentRule(stored: ResidencyRule): ResidencyRule {
    const key = stored.regions.join();
    const rule = this.#currentRules.get(key) ?? withCurrentZones(stored, this.#access.zones ?? new Zones());
    this.#currentRules.set(key, rule);
    return rule;
  }

  async #partition({ zone, tenant, user, accepts, mayAccept }: ItemScope): Promise<Partition> {
    checkContext({ user });
    if (tenant !== undefined && tenant !== langgraphTenant) checkTenant("tenant", tenant);
    const { zones } = this.#saver;
    const saver = zones ? zones.get(zone ?? "") : this.#saver;
    if (!saver) throw wrongZone([...zones!.keys()]);
    const location = await cachedIdentity(saver);
    if (zone !== undefined && zone !== location.zone) throw wrongZone([location.zone]);
    return { saver, zone: location.zone, region: location.region, tenant: tenant ?? "", user, accepts, mayAccept };
  }
}

interface PlacedVectors {
  readonly inRecord: ItemRecord["vectors"];
  readonly inIndex: Pick<DocumentPut, "embedding" | "extraEmbeddings">;
}

/** A vector reveals much of its text, so it must not reach an encrypted store outside of the item. */
function placeVectors(saver: Saver, vectors: readonly (readonly number[])[]): PlacedVectors {
  const [embedding = null, ...extraEmbeddings] = saver.searchIndex?.nearest ? vectors : [];
  const inRecord = !embedding && vectors.length > 0 ? vectors.map(encodeVector) : undefined;
  return { inRecord, inIndex: { embedding, extraEmbeddings } };
}

/** Whether an item belongs in semantic search. Before release 0.4, records did not say if an index had their vectors. */
async function isSearchable(saver: Saver, key: string, { vectors, embedded }: ItemRecord): Promise<boolean> {
  return embedded !== false && Boolean(vectors || embedded || (await saver.searchIndex?.hasVectors?.(key)));
}

/** Returns the partitions that a read covers, in order of precedence. */
function readablePartitions(partition: Partition): Partition[] {
  return partition.user ? [partition, sharedPartition(partition)] : [partition];
}

function sharedPartition(partition: Partition): Partition {
  return { ...partition, user: undefined };
}

function keyOf({ zone, tenant, user }: Partition, { namespace, key }: ItemAddress): string {
  return itemKey(zone, tenant, namespace, key, user);
}

function loadDocument(partition: Partition, address: ItemAddress): Promise<StoredDocument | undefined> {
  return partition.saver.getDocument(keyOf(partition, address));
}

async function hasItem(partition: Partition, address: ItemAddress): Promise<boolean> {
  const document = await loadDocument(partition, address);
  return document !== undefined && !isPlaceholder(decodeItemRecord(document));
}

/** Private memories are among no other owner's, and the LangGraph API never searches its streamed messages. */
function hasSummary({ tenant, user }: Partition, { namespace }: ItemAddress): boolean {
  return tenant === langgraphTenant ? namespace[0] !== "streamed-messages" : !user;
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

function isAccepted({ accepts, tenant, user }: Partition, record: ItemRecord): boolean {
  return accepts?.(record.item, { isPrivate: user !== undefined, writers: peopleWhoWrote(record, tenant) }) ?? true;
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

function itemNotFound(): AgentmaticError {
  return new AgentmaticError("NotFound", "The item was not found.");
}

/** The index's default fields may include one that the application has kept from the embedding model. */
function unknownIndexedFields(): AgentmaticError {
  const text =
    "reembed: the item does not record which of its fields are indexed. Edit it through your application, or keep its current embedding (keepEmbedding).";
  return new AgentmaticError("FailedPrecondition", text, { details: { field: "reembed" } });
}

function notEmbedded({ namespace, key }: ItemAddress): AgentmaticError {
  const text = `Item "${key}" in ${JSON.stringify(namespace)} was saved without an embedding model, and this search cannot embed it. Put the item again, or search once from a process that has the store, with an index.region that the item's residency rule allows.`;
  return new AgentmaticError("FailedPrecondition", text);
}

function wrongZone(known: readonly string[]): AgentmaticError {
  return new AgentmaticError(
    "ResidencyViolation",
    `zone: must be ${known.map((zone) => `"${zone}"`).join(" or ")} for this store`,
  );
}
