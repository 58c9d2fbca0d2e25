/**
 * Stores the API's own resources, such as assistants and crons, as long-term store items, so that encryption, residency
 * and erasure apply to them. They belong to a reserved tenant, which hides them from graphs and from the store routes.
 */

import { AgentmaticError } from "../../errors.ts";
import type { ItemScope, ItemsApi, PutItemRequest } from "../../run/api/thread-search-and-store-api.ts";
import { rethrowAsServiceError } from "../../run/errors/transient-store-errors.ts";
import { ownerInTenant } from "../../run/owner.ts";
import type { JsonObject } from "../../run/request/json-types.ts";
import type { CallerContext } from "../../run/request/normalize-run-context.ts";
import { retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { eachSummary } from "../../run/store/document-summaries.ts";
import { langgraphTenant } from "../../run/store/langgraph-thread-ids.ts";
import { namespaceKeyPrefix } from "../../storage/long-term-store/item-record.ts";
import { type ItemSummary, metadataOf, summarizeItemDocument } from "../../storage/long-term-store/item-summary.ts";
import { type AuthFilter, createSummaryFilter, matchesFilter } from "./request/metadata-filters.ts";
import { scanPages } from "./request/paging.ts";

type Collection = "assistants" | "crons" | "streamed-messages";
type SummaryCheck = (summary: ItemSummary) => boolean | Promise<boolean>;

const pageSize = 100;

export class RecordStore {
  readonly #items: ItemsApi;
  readonly #scope: ItemScope;
  readonly #owner: string;
  readonly #context: CallerContext;
  readonly #documents: DocumentStore | undefined;

  /**
   * @param items Must not be restricted to a tenant.
   * @param documents Absent if the server has no direct access to the store.
   */
  constructor(items: ItemsApi, { tenant, ...scope }: ItemScope, context: CallerContext, documents?: DocumentStore) {
    this.#documents = documents;
    this.#items = items;
    this.#scope = { ...scope, tenant: langgraphTenant };
    this.#owner = `tenant:${tenant ?? ""}`;
    this.#context = tenant === undefined ? context : { ...context, ...ownerInTenant(tenant, context) };
  }

  /** May throw `NotFound` instead of loading a record that `filter` excludes. The caller must still check the result. */
  async get<T>(collection: Collection, key: string, filter: AuthFilter = {}): Promise<T | undefined> {
    const mayAccept = Object.keys(filter).length > 0 ? createSummaryFilter(filter) : undefined;
    const item = await this.#items.getItem({
      ...this.#scopeOf(collection),
      namespace: [collection, this.#owner],
      key,
      mayAccept,
    });
    return item?.value as T | undefined;
  }

  async put(
    collection: Collection,
    key: string,
    record: object,
    options: Pick<PutItemRequest, "ttlMs" | "ifUpdatedAtMs"> = {},
  ): Promise<void> {
    const item = { namespace: [collection, this.#owner], key, value: record as JsonObject, ...options };
    await this.#items.putItem({ ...this.#scopeOf(collection), ...item, context: this.#context });
  }

  /** Stores the result of `build`, and calls it again if another request changed the record meanwhile. */
  update<T extends object>(
    collection: Collection,
    key: string,
    build: () => Promise<T>,
    options: Pick<PutItemRequest, "ttlMs"> = {},
  ): Promise<T> {
    const address = { ...this.#scopeOf(collection), namespace: [collection, this.#owner], key };
    return retryOnConflict(async () => {
      const ifUpdatedAtMs = (await this.#items.getItem(address))?.updatedAtMs ?? 0;
      const record = await build();
      await this.put(collection, key, record, { ...options, ifUpdatedAtMs });
      return record;
    });
  }

  delete(collection: Collection, key: string): Promise<void> {
    return this.#items.deleteItem({ ...this.#scopeOf(collection), namespace: [collection, this.#owner], key });
  }

  /**
   * Yields the records whose metadata matches. Each may take megabytes, so callers must not collect them.
   *
   * @param mayRead Spares loading further records that the caller will discard.
   */
  async *search<T extends object>(
    collection: Collection,
    filter: AuthFilter,
    mayRead: SummaryCheck = () => true,
  ): AsyncGenerator<T, void> {
    const mayMatch = createSummaryFilter(filter);
    const candidates = this.#documents
      ? this.#select(this.#documents, collection, (summary) => mayMatch(summary) && mayRead(summary))
      : this.#scan(collection);
    for await (const record of candidates) if (matchesFilter(metadataOf(record), filter)) yield record as T;
  }

  async *#select(
    documents: DocumentStore,
    collection: Collection,
    selects: SummaryCheck,
  ): AsyncGenerator<object, void> {
    const ids = new Set<string>();
    for await (const summary of this.#summaries(documents, collection))
      if (await selects(summary)) ids.add(summary.id!);
    for (const id of ids) {
      const record = await this.get<object>(collection, id).catch(ignoreWithheld);
      if (record) yield record;
    }
  }

  async *#summaries(documents: DocumentStore, collection: Collection): AsyncGenerator<ItemSummary, void> {
    const { zone = "", user } = this.#scopeOf(collection);
    try {
      for (const partition of new Set([user, undefined])) {
        const keyPrefix = namespaceKeyPrefix(zone, langgraphTenant, [collection, this.#owner], partition);
        for await (const [, summary] of eachSummary(documents, keyPrefix, summarizeItemDocument)) yield summary;
      }
    } catch (thrown) {
      rethrowAsServiceError(thrown);
    }
  }

  /** Crons and streamed messages follow their thread, which users may share. */
  #scopeOf(collection: Collection): ItemScope {
    const { user, memoryScope } = this.#context;
    return collection === "assistants" && memoryScope === "user" ? { ...this.#scope, user } : this.#scope;
  }

  #scan(collection: Collection): AsyncGenerator<object, void> {
    const query = { ...this.#scopeOf(collection), prefix: [collection, this.#owner], limit: pageSize };
    return scanPages(async (after = "0") => {
      const offset = Number(after);
      const items = await this.#items.searchItems({ ...query, offset });
      return [items.map(({ value }) => value), items.length < pageSize ? undefined : String(offset + pageSize)];
    });
  }
}

/** Treats a record as missing if its residency rule excludes the reader. */
export function ignoreWithheld(thrown: unknown): undefined {
  if (AgentmaticError.is(thrown, "ResidencyViolation") && thrown.details.filter === "residency") return undefined;
  throw thrown;
}
