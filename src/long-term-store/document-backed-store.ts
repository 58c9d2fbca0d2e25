/** Implements the long-term store on the documents of any saver. */

import { compareCodePoints } from "../checkpoint/code-point-order.ts";
import type { Saver } from "../checkpoint/saver.ts";
import type { SearchIndex } from "../checkpoint/search-index-interface.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { allowsRegion, intersectRules, withCurrentZones } from "../residency/rule.ts";
import { Zones } from "../residency/zones.ts";
import type {
  ItemRequest,
  ItemScope,
  ItemsApi,
  ListNamespacesRequest,
  PutItemRequest,
  SearchItemsRequest,
  StoreItem,
} from "../run/api/thread-search-and-store-api.ts";
import { checkTenant, type Owned } from "../run/owner.ts";
import { checkCount } from "../run/request/field-validators.ts";
import { checkJsonObject } from "../run/request/metadata.ts";
import type { ResidencyRule } from "../run/run-record.ts";
import { deleteIndexEntries, writeIndexedDocument } from "../run/store/document-index.ts";
import { eachDocument, retryOnConflict } from "../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../run/store/document-store-interface.ts";
import { langgraphTenant } from "../run/store/langgraph-thread-ids.ts";
import { compileFilter } from "./item-filter.ts";
import { addWriter, threadOfItem } from "./item-owners.ts";
import {
  checkLabels,
  decodeItemRecord,
  encodeItemRecord,
  type ItemRecord,
  isExpired,
  itemKey,
  maxNamespaceDepth,
  namespaceKeyPrefix,
} from "./item-record.ts";

/** Leaves room in the document for the namespace, the key and the residency rule. */
const maxValueBytes = 1_000_000;
const maxLimit = 1_000;
const maxOffset = 100_000;
const maxScannedItems = 250_000;
const maxTtlMs = 100 * 365 * 24 * 60 * 60 * 1000;
/** The limit of pgvector's `vector` type. */
const maxDimensions = 16_000;
const rankedKeysPerPage = 1_000;

/** Who uses the store. */
export interface ItemAccess extends Owned {
  readonly ports: Pick<Ports, "clock" | "ids">;
  /** Whether an item with this residency rule may be read, replaced or deleted. */
  readonly allows: (rule: ResidencyRule) => boolean;
  /** An item that is bound to a zone follows its current definition. Default: the built-in zones. */
  readonly zones?: Zones | undefined;
  /** The rule that written items are bound to. */
  readonly residency?: ResidencyRule | undefined;
}

/** The items of one tenant in one zone's store. */
interface Partition {
  readonly saver: Saver;
  readonly zone: string;
  readonly region: string;
  readonly tenant: string;
}

/** A store's zone and region never change, and asking for them can cost a query. */
const locations = new WeakMap<Saver, Pick<Partition, "zone" | "region">>();

export class DocumentBackedStore implements ItemsApi {
  readonly #saver: Saver;
  readonly #access: ItemAccess;
  /** A scan meets the same few rules many times. */
  readonly #currentRules: Map<string, ResidencyRule> = new Map();

  constructor(saver: Saver, access: ItemAccess) {
    this.#saver = saver;
    this.#access = access;
  }

  async getItem({ namespace, key, ...scope }: ItemRequest): Promise<StoreItem | null> {
    const { saver, zone, tenant } = await this.#partition(scope);
    return this.#open(await saver.getDocument(itemKey(zone, tenant, namespace, key)))?.item ?? null;
  }

  async putItem({ namespace, key, value, ttlMs, ifUpdatedAtMs, embedding, ...scope }: PutItemRequest): Promise<void> {
    const { ports, residency } = this.#access;
    const { saver, zone, region, tenant } = await this.#partition(scope);
    const documentKey = itemKey(zone, tenant, namespace, key);
    checkJsonObject("value", value, maxValueBytes);
    if (ttlMs !== undefined) checkCount("ttlMs", ttlMs, 1, maxTtlMs);
    if (ifUpdatedAtMs !== undefined) checkCount("ifUpdatedAtMs", ifUpdatedAtMs, 0, Number.MAX_SAFE_INTEGER);
    if (embedding !== undefined) requireVectorSearch(saver, embedding);
    if (residency && !allowsRegion(residency, region)) {
      throw new AgentmaticError(
        "ResidencyViolation",
        `Cannot save the item: its residency rule does not allow the store's region "${region}".`,
      );
    }
    const isWritten = await retryOnConflict(async () => {
      const document = await saver.getDocument(documentKey);
      const previous = this.#open(document);
      if (ifUpdatedAtMs !== undefined && ifUpdatedAtMs !== (previous?.item.updatedAtMs ?? 0)) return false;
      const nowMs = ports.clock.wallMs();
      // `ifUpdatedAtMs` must detect every write, even within one millisecond or from a slower clock.
      const updatedAtMs = Math.max(Math.floor(nowMs), (previous?.item.updatedAtMs ?? 0) + 1);
      const times = { createdAtMs: previous?.item.createdAtMs ?? updatedAtMs, updatedAtMs };
      const item = { namespace, key, value, ...times, ...(ttlMs === undefined ? {} : { expiresAtMs: nowMs + ttlMs }) };
      const record = {
        item,
        residency: intersectRules(previous?.residency, residency),
        ...addWriter(previous, this.#access),
      };
      const versions = { version: ports.ids.next(), expected: document?.version ?? null };
      const fields = { threadId: threadOfItem(documentKey, record) };
      await writeIndexedDocument(
        saver,
        { key: documentKey, ...versions, value: encodeItemRecord(record), embedding: embedding ?? null },
        { fields, previous: fields, nowMs },
      );
      return true;
    });
    if (!isWritten)
      throw new AgentmaticError(
        "Conflict",
        `ifUpdatedAtMs: the item has changed since ${ifUpdatedAtMs}. Read it again and retry.`,
      );
  }

  async deleteItem({ namespace, key, ...scope }: ItemRequest): Promise<void> {
    const { saver, zone, tenant } = await this.#partition(scope);
    await retryOnConflict(async () => {
      const document = await saver.getDocument(itemKey(zone, tenant, namespace, key));
      const record = this.#open(document);
      if (!document) return;
      await saver.deleteDocument(document.key, document.version);
      await deleteIndexEntries(saver, { ...document, threadId: record && threadOfItem(document.key, record) });
    });
  }

  async searchItems(request: SearchItemsRequest): Promise<StoreItem[]> {
    const { prefix = [], filter = {}, embedding, limit = 10, offset = 0 } = request;
    checkLabels("prefix", prefix);
    const end = pageEnd(offset, limit);
    const matches = compileFilter(filter);
    const partition = await this.#partition(request);
    const isRanked = embedding !== undefined;
    const found: StoreItem[] = [];
    for await (const item of isRanked ? this.#rank(partition, prefix, embedding) : this.#scan(partition, prefix)) {
      if (prefix.every((label, at) => item.namespace[at] === label) && matches(item.value)) found.push(item);
      if (isRanked && found.length === end) break;
      // Drop the items that can no longer be on the page, which bounds memory.
      if (found.length === 2 * end) found.sort(lastUpdatedFirst).splice(end);
    }
    return (isRanked ? found : found.sort(lastUpdatedFirst)).slice(offset, end);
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
    for await (const { namespace } of this.#scan(await this.#partition(request), literalPrefix)) {
      const matches =
        startsWithPattern(namespace, prefix) && startsWithPattern(namespace.toReversed(), suffix.toReversed());
      if (matches) paths.add(namespace.slice(0, maxDepth).join("\0"));
    }
    return [...paths]
      .sort(compareCodePoints)
      .slice(offset, end)
      .map((path) => path.split("\0"));
  }

  async *#scan({ saver, zone, tenant }: Partition, prefix: readonly string[]): AsyncGenerator<StoreItem, void> {
    let scanned = 0;
    for await (const document of eachDocument(saver, namespaceKeyPrefix(zone, tenant, prefix))) {
      if (++scanned > maxScannedItems) throw tooManyItems();
      const item = this.#visibleItem(document);
      if (item) yield item;
    }
  }

  async *#rank(
    { saver, zone, tenant }: Partition,
    prefix: readonly string[],
    embedding: readonly number[],
  ): AsyncGenerator<StoreItem, void> {
    const nearest = requireVectorSearch(saver, embedding);
    const keyPrefix = namespaceKeyPrefix(zone, tenant, prefix);
    for (let offset = 0; offset < maxScannedItems; offset += rankedKeysPerPage) {
      const page = await nearest({ keyPrefix, embedding, offset, limit: rankedKeysPerPage });
      for (const { key, score } of page) {
        const item = this.#visibleItem(await saver.getDocument(key));
        if (item) yield { ...item, score };
      }
      if (page.length < rankedKeysPerPage) return;
    }
    throw tooManyItems();
  }

  /** Throws `ResidencyViolation` if the item's rule excludes this user. */
  #open(document: StoredDocument | undefined): ItemRecord | undefined {
    const record = this.#unexpired(document);
    if (!record?.residency || this.#access.allows(record.residency)) return record;
    const text =
      "The item has a residency rule. Use it from inside its regions, and in runs whose rule is at least as strict.";
    throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency" } });
  }

  #visibleItem(document: StoredDocument | undefined): StoreItem | undefined {
    const record = this.#unexpired(document);
    return !record?.residency || this.#access.allows(record.residency) ? record?.item : undefined;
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

  async #partition({ zone, tenant }: ItemScope): Promise<Partition> {
    if (tenant !== undefined && tenant !== langgraphTenant) checkTenant("tenant", tenant);
    const { zones } = this.#saver;
    const saver = zones ? zones.get(zone ?? "") : this.#saver;
    if (!saver) throw wrongZone([...zones!.keys()]);
    const location = locations.get(saver) ?? (await saver.identity());
    locations.set(saver, location);
    if (zone !== undefined && zone !== location.zone) throw wrongZone([location.zone]);
    return { saver, zone: location.zone, region: location.region, tenant: tenant ?? "" };
  }
}

/** Returns the saver's vector search. Throws `Unsupported` if it has none, or `InvalidArgument` for an invalid embedding. */
function requireVectorSearch(saver: Saver, embedding: unknown): NonNullable<SearchIndex["nearest"]> {
  const nearest = saver.searchIndex?.nearest;
  if (!nearest) {
    const text = `Semantic search is not available on this ${saver.kind} store. It needs Postgres with the pgvector extension, without encrypted().`;
    throw new AgentmaticError("Unsupported", text);
  }
  const floats = Array.isArray(embedding)
    ? embedding.map((value) => (typeof value === "number" ? Math.fround(value) : Number.NaN))
    : [];
  if (floats.length <= maxDimensions && floats.every(Number.isFinite) && floats.some((value) => value !== 0))
    return nearest;
  throw invalid("embedding", `must be 1 to ${maxDimensions} finite numbers that are not all zero`);
}

function pageEnd(offset: number, limit: number): number {
  checkCount("limit", limit, 1, maxLimit);
  checkCount("offset", offset, 0, maxOffset);
  return offset + limit;
}

function lastUpdatedFirst(a: StoreItem, b: StoreItem): number {
  return b.updatedAtMs - a.updatedAtMs || compareCodePoints(a.key, b.key);
}

function startsWithPattern(labels: readonly string[], pattern: readonly string[]): boolean {
  return pattern.length <= labels.length && pattern.every((label, at) => label === "*" || label === labels[at]);
}

function tooManyItems(): AgentmaticError {
  return invalid("prefix", `covers more than ${maxScannedItems} items; use a longer prefix`);
}

function wrongZone(known: readonly string[]): AgentmaticError {
  return new AgentmaticError(
    "ResidencyViolation",
    `zone: must be ${known.map((zone) => `"${zone}"`).join(" or ")} for this store`,
  );
}
