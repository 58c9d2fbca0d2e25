/** The application's view of the long-term store, in a node or over the runs API. */

import { AgentmaticError, checkNames, invalid } from "../../errors.ts";
import type {
  ItemScope,
  ItemsApi,
  ListNamespacesRequest,
  SearchItemsRequest,
  StoreItem,
} from "../../run/api/thread-search-and-store-api.ts";
import type { JsonObject } from "../../run/request/json-types.ts";
import { ambientRun, inDeclaredRegion } from "../../run/residency/ambient-run.ts";
import { withDeclaredRegion } from "../../run/residency/outbound/langchain-scope.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import { copyData } from "../../util/copy-data.ts";
import { embeddingTexts } from "./embedding-text.ts";

/** Configures semantic search. */
export interface EmbeddingIndex {
  /** Returns one vector for each text. Some models embed queries and documents differently. */
  embed(texts: string[], purpose: "document" | "query"): Promise<readonly (readonly number[])[]>;
  /** The fields to embed, such as `title`, `sections[*].text` or `{title,summary}`. Default: the whole value. */
  readonly fields?: readonly string[] | undefined;
  /**
   * Gives each field its own vector, the most similar of which ranks the item. Default: false, which embeds the joined
   * fields, and true in LangGraph stores and the LangGraph API.
   */
  readonly separateFields?: boolean | undefined;
  /** Where the embedding model runs. A run with a residency rule calls it only if the rule allows this region. */
  readonly region?: string | undefined;
}

/** When items expire. */
export interface StoreTtl {
  /** Expires each item this many milliseconds after its last write, unless that write has a TTL. Default: never. */
  readonly ttlMs?: number | undefined;
  /** Restarts an item's TTL whenever `get` or `search` returns it. Default: false. */
  readonly refreshOnRead?: boolean | undefined;
}

/** Options for `LongTermStore`. */
export interface LongTermStoreOptions extends Pick<ItemScope, "tenant" | "user" | "zone" | "refreshTtl"> {
  /** Enables semantic search. */
  readonly index?: EmbeddingIndex | undefined;
  /** Throws if data may not be sent to the embedding model's region. */
  readonly checkRegion?: (region: string | undefined) => void;
  /** Calls the embedding model in the async context of the run that owns this store. */
  readonly inRun?: (<T>(embed: () => T) => T) | undefined;
  /** @internal Surrounds each call of a method, including its embeddings. `target` is the item or prefix that it is about. */
  readonly aroundCall?:
    | (<T>(method: string, target: readonly unknown[], call: () => Promise<T>) => Promise<T>)
    | undefined;
}

/** Options for `LongTermStore.put`. */
export interface StorePutOptions {
  /** Expires the item this many milliseconds after the write. Default: never. */
  readonly ttlMs?: number | undefined;
  /** The fields to embed, or false to leave the item out of semantic search. Default: the index's fields. */
  readonly index?: false | readonly string[] | undefined;
}

/** Options for `LongTermStore.search`. */
export interface StoreSearchOptions extends Pick<SearchItemsRequest, "filter" | "limit" | "offset"> {
  /** Ranks items by their similarity to this text. Requires `withIndex`. */
  readonly query?: string | undefined;
}

/**
 * A key-value store for JSON objects that outlive a thread. Writes take effect immediately and are not undone with a
 * failed step. Methods throw `ResidencyViolation` for an item whose residency rule excludes the caller.
 *
 * @example
 * await ctx.store.put(["users", userId], "preferences", { theme: "dark" });
 * const item = await ctx.store.get(["users", userId], "preferences");
 */
export class LongTermStore {
  readonly #items: ItemsApi;
  readonly #options: LongTermStoreOptions;
  readonly #scope: ItemScope;

  /** @param items A runs client or `coordinator.runs`. For a saver, use `longTermStore(saver)`. */
  constructor(items: ItemsApi, options: LongTermStoreOptions = {}) {
    this.#items = items;
    this.#options = options;
    this.#scope = {
      tenant: options.tenant,
      user: options.user,
      zone: options.zone,
      ...(options.refreshTtl && { refreshTtl: true }),
    };
  }

  /** Whether `search` accepts a `query`. */
  get hasIndex(): boolean {
    return this.#options.index !== undefined;
  }

  /** Returns a view of the same items that embeds what it writes, and can search by `query`. */
  withIndex(index: EmbeddingIndex): LongTermStore {
    return new LongTermStore(this.#items, { ...this.#options, index });
  }

  /** @internal Returns a view whose reads restart the TTL of the items that they return. */
  withTtlRefresh(): LongTermStore {
    return new LongTermStore(this.#items, { ...this.#options, refreshTtl: true });
  }

  /** Resolves with null if the item does not exist or has expired. */
  get(namespace: readonly string[], key: string): Promise<StoreItem | null> {
    return this.#call("get", [namespace, key], () => this.#items.getItem({ ...this.#scope, namespace, key }));
  }

  /** Creates or replaces an item. Throws `InvalidArgument` unless the value is a JSON object of at most 5 MB. */
  put(namespace: readonly string[], key: string, value: object, options: StorePutOptions = {}): Promise<void> {
    // The caller may change its object before that is stored.
    const ownValue = copyData(value);
    return this.#call("put", [namespace, key], () => this.#put(namespace, key, ownValue, options));
  }

  async #put(namespace: readonly string[], key: string, value: object, options: StorePutOptions): Promise<void> {
    checkNames("", options, { ttlMs: true, index: true }, { ttl: "ttlMs" });
    const { index } = this.#options;
    const json = value as JsonObject;
    const fields = options.index ?? index?.fields ?? ["$"];
    const embeddedFields = index && fields ? { fields, separateFields: index.separateFields } : undefined;
    const texts = embeddedFields ? embeddingTexts(json, embeddedFields.fields, embeddedFields.separateFields) : [];
    const [embedding, ...extraEmbeddings] = texts.length > 0 ? await this.#embed(texts, "document") : [];
    const vectors = { embedding, embeddedFields, ...(extraEmbeddings.length > 0 && { extraEmbeddings }) };
    await this.#items.putItem({ ...this.#scope, namespace, key, value: json, ttlMs: options.ttlMs, ...vectors });
  }

  /** Does nothing if the item does not exist. */
  delete(namespace: readonly string[], key: string): Promise<void> {
    return this.#call("delete", [namespace, key], () => this.#items.deleteItem({ ...this.#scope, namespace, key }));
  }

  /**
   * Lists the items whose namespace starts with `prefix`, most recently updated or most similar first.
   *
   * @throws `Unsupported` for a `query` without an index.
   */
  search(prefix: readonly string[], options: StoreSearchOptions = {}): Promise<readonly StoreItem[]> {
    return this.#call("search", [prefix], () => this.#search(prefix, options));
  }

  async #search(prefix: readonly string[], { query, ...page }: StoreSearchOptions): Promise<readonly StoreItem[]> {
    const [embedding] = query ? await this.#embed([query], "query") : [];
    const { fields = ["$"], separateFields, region } = this.#options.index ?? {};
    const embed = (texts: string[]) => this.#embed(texts, "document");
    const embedder = embedding && { fields, separateFields, region, embed };
    return await this.#items.searchItems({ ...page, ...this.#scope, prefix, embedding, embedder });
  }

  /** Lists the namespaces that have items, in code-point order. */
  listNamespaces(options: Omit<ListNamespacesRequest, keyof ItemScope> = {}): Promise<readonly (readonly string[])[]> {
    return this.#call("listNamespaces", [], () => this.#items.listNamespaces({ ...options, ...this.#scope }));
  }

  #call<T>(method: string, target: readonly unknown[], call: () => Promise<T>): Promise<T> {
    return this.#options.aroundCall?.(method, target, call) ?? call();
  }

  async #embed(texts: string[], purpose: "document" | "query"): Promise<number[][]> {
    const { index, checkRegion, inRun = (body) => body() } = this.#options;
    if (!index) {
      const message = "query: semantic search needs an embedding model. Set it with withIndex() or the index option.";
      throw new AgentmaticError("Unsupported", message);
    }
    checkRegion?.(index.region);
    const embed = () => index.embed(texts, purpose);
    const vectors = await inRun(() => {
      // A store that the application opened itself knows no rule, but a run may still be its caller.
      const rule = ambientRun()?.residency;
      return rule && allowsRegion(rule, index.region ?? "")
        ? inDeclaredRegion(index.region, () => withDeclaredRegion(embed))
        : embed();
    });
    if (!texts.every((_, at) => vectors[at]?.length))
      throw invalid("index.embed", "must return one vector for each text");
    return texts.map((_, at) => Array.from(vectors[at]!));
  }
}
