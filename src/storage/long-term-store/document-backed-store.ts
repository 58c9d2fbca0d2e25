/** Implements the long-term store on the documents of any saver. */

import { AgentmaticError } from "../../errors.ts";
import type {
  ItemRequest,
  ItemsApi,
  ListNamespacesRequest,
  PutItemRequest,
  SearchItemsRequest,
  StoreItem,
} from "../../run/api/thread-search-and-store-api.ts";
import type { Owned } from "../../run/owner.ts";
import { checkJsonObject } from "../../run/request/check-metadata.ts";
import { checkCount } from "../../run/request/field-validators.ts";
import { allowsRegion, intersectRules } from "../../run/residency/rule.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { deleteIndexEntries, writeIndexedDocument } from "../../run/store/document-index.ts";
import { retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { deleteSummary, writeSummary } from "../../run/store/document-summaries.ts";
import { langgraphTenant } from "../../run/store/langgraph-thread-ids.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { addWriter, gainsOwner, peopleWhoWrote, threadOfItem } from "./item-owners.ts";
import {
  findPartition,
  hasItem,
  hasSummary,
  type ItemAddress,
  keyOf,
  loadDocument,
  type Partition,
  readablePartitions,
  sharedPartition,
} from "./item-partitions.ts";
import { decodeItemRecord, encodeItemRecord, type ItemRecord, itemKey } from "./item-record.ts";
import { reserveItem, revokeReservation } from "./item-reservations.ts";
import { ItemSearch } from "./item-search.ts";
import { summarizeItem } from "./item-summary.ts";
import { pendingVectors, readVectors } from "./item-vectors.ts";
import { type ItemAccess, ItemVisibility, itemNotFound } from "./item-visibility.ts";
import { placeVectors, rewriteItem } from "./rewrite-item.ts";

/** Leaves room in the document for the namespace, the key and the residency rule. */
const maxValueBytes = 5_000_000;

const maxTtlMs = 100 * 365 * 24 * 60 * 60 * 1000;

/** A refresh rewrites the item, so reads skip it until this share of the TTL has passed. */
const minRefreshShare = 0.01;

/** The reservation and the value. */
const writesPerPut = 2;

export class DocumentBackedStore implements ItemsApi {
  readonly #saver: Saver;
  readonly #access: ItemAccess;
  readonly #visibility: ItemVisibility;
  readonly #search: ItemSearch;

  constructor(saver: Saver, access: ItemAccess) {
    this.#saver = saver;
    this.#access = access;
    this.#visibility = new ItemVisibility(access);
    this.#search = new ItemSearch(saver, access, this.#visibility);
  }

  async getItem(request: ItemRequest): Promise<StoreItem | null> {
    for (const partition of readablePartitions(await findPartition(this.#saver, request))) {
      const document = await this.#loadOrReject(partition, request);
      const record = this.#visibility.open(partition, document);
      if (record && !this.#visibility.mayShow(partition, record)) return null;
      if (record && request.refreshTtl) await this.#refreshTtl(partition, document!, record.item);
      if (record) return record.item;
    }
    return null;
  }

  async putItem(request: PutItemRequest): Promise<void> {
    const { namespace, key, value, ttlMs, ifUpdatedAtMs, keepEmbedding, reembed } = request;
    const { ports, residency } = this.#access;
    const partition = await findPartition(this.#saver, request);
    const { saver, zone, region, tenant, user } = partition;
    const documentKey = itemKey(zone, tenant, namespace, key, user);
    // A private item is its user's, even if the application wrote it.
    const writer =
      user && tenant !== langgraphTenant ? { caller: tenant || user, user, tenant } : sharingWriter(this.#access, user);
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
      const own = this.#visibility.open(partition, document);
      const previous = own ?? (await this.#findShared(partition, { namespace, key }));
      if (request.protectsShared && previous && !own && !isSoleWriter(partition, previous)) throw hidesSharedItem();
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
    const partition = await findPartition(this.#saver, request);
    const shared = await this.#findShared(partition, request);
    if (shared && isSoleWriter(partition, shared)) await this.#delete(sharedPartition(partition), request);
    else if (shared && !(await hasItem(partition, request))) {
      const text = 'The item is shared with other users. Delete it without a user, or declare memoryScope: "tenant".';
      throw new AgentmaticError("PermissionDenied", text, { details: { field: "user" } });
    }
    await this.#delete(partition, request);
  }

  async #delete(partition: Partition, address: ItemAddress): Promise<void> {
    const { saver } = partition;
    await retryOnConflict(async () => {
      const document = await this.#loadOrReject(partition, address);
      const record = this.#visibility.open(partition, document);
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
    await rewriteItem(this.#access.ports, partition, document, refreshed);
  }

  async searchItems(request: SearchItemsRequest): Promise<StoreItem[]> {
    const items = await this.#search.search(request);
    for (const { namespace, key, expiresAtMs } of request.refreshTtl ? items : [])
      if (expiresAtMs !== undefined) await this.getItem({ ...request, namespace, key });
    return items;
  }

  async listNamespaces(request: ListNamespacesRequest): Promise<string[][]> {
    return await this.#search.listNamespaces(request);
  }

  /** Returns the shared item that a user's private one would hide. */
  async #findShared(partition: Partition, address: ItemAddress): Promise<ItemRecord | undefined> {
    const shared = sharedPartition(partition);
    if (!partition.user || (await this.#visibility.isExcluded(shared, keyOf(shared, address)))) return undefined;
    const record = this.#visibility.visible(shared, await loadDocument(shared, address));
    // Without a declared scope, a write or a deletion has its own error for this item.
    return record && (shared.protectsShared || this.#visibility.mayShow(shared, record)) ? record : undefined;
  }

  /** Throws `NotFound` if the item's summary shows that it is someone else's. */
  async #loadOrReject(partition: Partition, address: ItemAddress): Promise<StoredDocument | undefined> {
    const key = keyOf(partition, address);
    if (await this.#visibility.isExcluded(partition, key)) throw itemNotFound();
    return await partition.saver.getDocument(key);
  }
}

/** Marks a user's item as shared on purpose, to distinguish it from a memory that an old release shared by default. */
function sharingWriter(writer: Owned, privateUser: string | undefined): Owned {
  return writer.user && !privateUser ? { ...writer, memoryScope: "tenant" } : writer;
}

function isSoleWriter({ tenant, user }: Partition, shared: ItemRecord): boolean {
  const writers = peopleWhoWrote(shared, tenant);
  return writers.length > 0 && writers.every((writer) => writer === user);
}

/** A counter or a team's notes would silently split into one copy for each user. */
function hidesSharedItem(): AgentmaticError {
  const text =
    'memoryScope: this write would hide a shared item behind a copy that only this user reads. Declare memoryScope: "tenant" to update the shared item, or "user" to keep private copies.';
  return new AgentmaticError("FailedPrecondition", text, { details: { field: "memoryScope" } });
}

/** Whether an item belongs in semantic search. Before release 0.4, records did not say if an index had their vectors. */
async function isSearchable(saver: Saver, key: string, { vectors, embedded }: ItemRecord): Promise<boolean> {
  return embedded !== false && Boolean(vectors || embedded || (await saver.searchIndex?.hasVectors?.(key)));
}

/** The index's default fields may include one that the application has kept from the embedding model. */
function unknownIndexedFields(): AgentmaticError {
  const text =
    "reembed: the item does not record which of its fields are indexed. Edit it through your application, or keep its current embedding (keepEmbedding).";
  return new AgentmaticError("FailedPrecondition", text, { details: { field: "reembed" } });
}
