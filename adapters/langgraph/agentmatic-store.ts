/** LangGraph.js's `BaseStore` on the long-term store. */
import {
  BaseStore,
  type ListNamespacesOperation,
  type Operation,
  type OperationResults,
  type SearchItem,
} from "@langchain/langgraph-checkpoint";
import { invalid } from "../../src/errors.ts";
import type { StoreItem } from "../../src/run/api/thread-search-and-store-api.ts";
import type { Saver } from "../../src/storage/checkpoint/saver.ts";
import { type LangChainIndex, toEmbeddingIndex } from "../../src/storage/long-term-store/langchain-embeddings.ts";
import type { LongTermStore, StoreTtl } from "../../src/storage/long-term-store/long-term-store.ts";
import { longTermStore } from "../../src/storage/long-term-store/store-for-saver.ts";

/** Options for `AgentmaticStore`. */
export interface AgentmaticStoreOptions extends StoreTtl {
  /** Enables semantic search. Without it, `query` is ignored, as in LangGraph. `dims` is accepted but not needed. */
  readonly index?: (LangChainIndex & { readonly dims?: number }) | undefined;
}

/**
 * A LangGraph.js store that shares its items with `ctx.store` and the runs API.
 *
 * @example
 * const store = new AgentmaticStore(saver);
 * const graph = langGraphBuilder.compile({ checkpointer: new AgentmaticSaver(saver), store });
 */
export class AgentmaticStore extends BaseStore {
  readonly options: AgentmaticStoreOptions;
  readonly #store: LongTermStore;

  constructor(source: Saver | LongTermStore, options: AgentmaticStoreOptions = {}) {
    super();
    this.options = options;
    const items = "withIndex" in source ? source : longTermStore(source);
    const store = options.refreshOnRead ? items.withTtlRefresh() : items;
    this.#store = options.index ? store.withIndex(toEmbeddingIndex(options.index)) : store;
  }

  /** Executes the operations in order. A batch is not atomic. */
  async batch<Operations extends Operation[]>(operations: Operations): Promise<OperationResults<Operations>> {
    const results: unknown[] = [];
    for (const operation of operations) results.push(await this.#execute(operation));
    return results as OperationResults<Operations>;
  }

  async #execute(operation: Operation): Promise<unknown> {
    if ("namespacePrefix" in operation) {
      const { namespacePrefix, query, ...page } = operation;
      const options = this.#store.hasIndex ? { ...page, query } : page;
      return (await this.#store.search(namespacePrefix, options)).map(toLangGraphItem);
    }
    if (!("key" in operation)) {
      const { maxDepth, limit, offset } = operation;
      return await this.#store.listNamespaces({
        prefix: pathOf(operation, "prefix"),
        suffix: pathOf(operation, "suffix"),
        maxDepth,
        limit,
        offset,
      });
    }
    const { namespace, key } = operation;
    if (!("value" in operation)) {
      const item = await this.#store.get(namespace, key);
      return item && toLangGraphItem(item);
    }
    if (operation.value === null) return await this.#store.delete(namespace, key);
    // LangGraph.js applications may store dates and other values that have `toJSON`.
    const value = JSON.parse(JSON.stringify(operation.value)) as object;
    return await this.#store.put(namespace, key, value, { index: operation.index, ttlMs: this.options.ttlMs });
  }
}

function pathOf({ matchConditions = [] }: ListNamespacesOperation, type: "prefix" | "suffix"): string[] | undefined {
  const [condition, another] = matchConditions.filter(({ matchType }) => matchType === type);
  if (another) throw invalid("matchConditions", `may have only one ${type} condition`);
  return condition?.path;
}

function toLangGraphItem({ namespace, key, value, createdAtMs, updatedAtMs, score }: StoreItem): SearchItem {
  const times = { createdAt: new Date(createdAtMs), updatedAt: new Date(updatedAtMs) };
  return { namespace: [...namespace], key, value, ...times, ...(score === undefined ? {} : { score }) };
}
