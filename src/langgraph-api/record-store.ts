/**
 * Stores the API's own resources, such as assistants and crons, as long-term store items, so that encryption, residency
 * and erasure apply to them. They belong to a reserved tenant, which hides them from graphs and from the store routes.
 */

import type { ItemScope, ItemsApi, PutItemRequest } from "../run/api/thread-search-and-store-api.ts";
import { ownerInTenant } from "../run/owner.ts";
import type { JsonObject } from "../run/request/json-types.ts";
import type { CallerContext } from "../run/request/normalize-run-context.ts";
import { retryOnConflict } from "../run/store/document-scans-and-updates.ts";
import { langgraphTenant } from "../run/store/langgraph-thread-ids.ts";
import { scanPages, take } from "./request/paging.ts";

type Collection = "assistants" | "crons" | "streamed-messages";

const pageSize = 1_000;

export class RecordStore {
  readonly #items: ItemsApi;
  readonly #scope: ItemScope;
  readonly #owner: string;
  readonly #context: CallerContext;

  /** @param items Must not be restricted to a tenant. */
  constructor(items: ItemsApi, { tenant, ...scope }: ItemScope, context: CallerContext) {
    this.#items = items;
    this.#scope = { ...scope, tenant: langgraphTenant };
    this.#owner = `tenant:${tenant ?? ""}`;
    this.#context = tenant === undefined ? context : { ...context, ...ownerInTenant(tenant, context) };
  }

  async get<T>(collection: Collection, key: string): Promise<T | undefined> {
    const item = await this.#items.getItem({ ...this.#scope, namespace: [collection, this.#owner], key });
    return item?.value as T | undefined;
  }

  put(
    collection: Collection,
    key: string,
    record: object,
    options: Pick<PutItemRequest, "ttlMs" | "ifUpdatedAtMs"> = {},
  ): Promise<void> {
    const item = { namespace: [collection, this.#owner], key, value: record as JsonObject, ...options };
    return this.#items.putItem({ ...this.#scope, ...item, context: this.#context });
  }

  /** Stores the result of `build`, and calls it again if another request changed the record meanwhile. */
  update<T extends object>(collection: Collection, key: string, build: () => Promise<T>): Promise<T> {
    const address = { ...this.#scope, namespace: [collection, this.#owner], key };
    return retryOnConflict(async () => {
      const ifUpdatedAtMs = (await this.#items.getItem(address))?.updatedAtMs ?? 0;
      const record = await build();
      await this.put(collection, key, record, { ifUpdatedAtMs });
      return record;
    });
  }

  delete(collection: Collection, key: string): Promise<void> {
    return this.#items.deleteItem({ ...this.#scope, namespace: [collection, this.#owner], key });
  }

  list<T>(collection: Collection): Promise<T[]> {
    const query = { ...this.#scope, prefix: [collection, this.#owner], limit: pageSize };
    return take(
      scanPages(async (after = "0") => {
        const offset = Number(after);
        const items = await this.#items.searchItems({ ...query, offset });
        return [items.map(({ value }) => value as T), items.length < pageSize ? undefined : String(offset + pageSize)];
      }),
    );
  }
}
