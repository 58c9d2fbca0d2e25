/** Keeps the `cachePolicy` results of hosted graphs apart by tenant and residency rule, as the native engine does. */
import { BaseCache, type CacheFullKey, type CacheNamespace } from "@langchain/langgraph-checkpoint";
import { AgentmaticError } from "../../../src/errors.ts";
import { memoryUserOf } from "../../../src/run/owner.ts";
import { hashJson } from "../../../src/run/request/metadata.ts";
import { type AmbientRun, ambientRun } from "../../../src/run/residency/ambient-run.ts";
import { allowsRegion } from "../../../src/run/residency/rule.ts";
import type { ErasableCache } from "../../../src/storage/checkpoint/erasure/erasable-caches.ts";
import { readProperty } from "../../../src/util/read-property.ts";
import { wrapMethodOnce } from "../../../src/util/wrap-method-once.ts";
import { type CompiledLangGraph, findPrototype } from "./compiled-graph-helpers.ts";

interface PregelPrototype {
  /** Resolves the options of one invocation, including its cache. */
  _defaults(this: CompiledLangGraph, config: { readonly cache?: BaseCache }): unknown[];
}

const scopeHashDigits = 32;
const erasableCaches: WeakMap<BaseCache, ErasableCache> = new WeakMap();

/**
 * Makes every LangGraph.js graph that a run invokes use its cache through `RunScopedCache`. Passing `cache` to the root
 * graph would not do: each subgraph has its own, and those that a node calls cannot be listed. Outside runs nothing changes.
 */
export function scopeCachesToRuns(graph: CompiledLangGraph): void {
  wrapMethodOnce(
    findPrototype<PregelPrototype>(graph, "_defaults"),
    "_defaults",
    (resolveOptions) =>
      function (config) {
        const options = resolveOptions.call(this, config);
        const cache = config.cache ?? this.cache;
        const run = ambientRun();
        if (!cache || !run) return options;
        const scoped = mayUseCache(run, cache) ? new RunScopedCache(cache, run) : undefined;
        return options.map((option) => (option === cache ? scoped : option));
      },
  );
}

/** A run with a rule bypasses a cache outside this process, unless the cache has a `region` that the rule allows. */
function mayUseCache({ residency }: AmbientRun, cache: BaseCache): boolean {
  const region = readProperty(cache, "region");
  if (!residency || region === null) return true;
  return typeof region === "string" ? allowsRegion(residency, region) : cache.constructor.name === "InMemoryCache";
}

class RunScopedCache extends BaseCache {
  readonly #cache: BaseCache;
  readonly #run: AmbientRun;
  #isUsable: Promise<boolean> | undefined;

  constructor(cache: BaseCache, run: AmbientRun) {
    super(cache.serde);
    this.#cache = cache;
    this.#run = run;
  }

  async get(keys: CacheFullKey[]): ReturnType<BaseCache["get"]> {
    if (!(await this.#checkErasure())) return [];
    const prefix = await this.#keyPrefix();
    const found = await this.#cache.get(keys.map(([namespace, key]) => [namespace, prefix + key]));
    return found.map(({ key: [namespace, key], value }) => ({ key: [namespace, key.slice(prefix.length)], value }));
  }

  async set(entries: Parameters<BaseCache["set"]>[0]): Promise<void> {
    if (!(await this.#checkErasure())) return;
    const prefix = await this.#keyPrefix();
    await this.#cache.set(
      entries.map(({ key: [namespace, key], ...entry }) => ({ ...entry, key: [namespace, prefix + key] })),
    );
  }

  clear(namespaces: CacheNamespace[]): Promise<void> {
    return this.#cache.clear(namespaces);
  }

  /** Resolves with false if erased results may remain. The invocation then bypasses the cache. */
  #checkErasure(): Promise<boolean> {
    this.#isUsable ??= Promise.resolve(this.#run.clearIfErased?.(toErasable(this.#cache))).then(
      () => true,
      (thrown) => {
        const { code } = AgentmaticError.from(thrown);
        this.#run.logger.log("warn", "Failed to check a cache for erased results; continuing without it", { code });
        return false;
      },
    );
    return this.#isUsable;
  }

  /** Namespaces stay as they are, so that the application can still clear them. */
  async #keyPrefix(): Promise<string> {
    const owner = await this.#run.resolveOwner();
    const [tenant = "", user = ""] = [owner.tenant, memoryUserOf(owner)];
    const regions = this.#run.residency?.regions.toSorted() ?? [];
    return tenant === "" && user === "" && regions.length === 0
      ? ""
      : `${hashJson([tenant, user, regions], scopeHashDigits)}:`;
  }
}

/** Clearing leaves a note, so that a shared cache is cleared once and not by every process that starts. */
function toErasable(cache: BaseCache): ErasableCache {
  const erasable = erasableCaches.get(cache) ?? {
    async clear(erasureId: string) {
      const key: CacheFullKey = [["__agentmatic_erased__"], erasureId];
      if ((await cache.get([key])).length > 0) return;
      await cache.clear([]);
      await cache.set([{ key, value: true }]);
    },
  };
  erasableCaches.set(cache, erasable);
  return erasable;
}
