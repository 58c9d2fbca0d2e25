/** Caches node results by input. The option names match LangGraph.js. */
import { checkNames, invalid, type OptionNames } from "../../errors.ts";
import { type Clock, systemPorts } from "../../ports.ts";
import { createLruCache, type LruCache } from "../../util/create-lru-cache.ts";

/** Configures how the results of a node or task are cached. */
export interface CachePolicy {
  /** Computes the cache key from `[input]`. By default the key covers the whole input and the run's context. */
  readonly keyFunc?: (args: readonly unknown[]) => string;
  /** The time to live in seconds. By default entries do not expire. */
  readonly ttl?: number;
}

/**
 * A key-value store for cached results, which processes may share. Values must be treated as immutable. Errors and
 * requests that take over two seconds count as cache misses.
 */
export interface Cache {
  /**
   * The region that stores the entries, or null for process memory. A run with a residency rule bypasses the cache if
   * this region is excluded or undefined.
   */
  readonly region?: string | null;
  get(key: string): Promise<Uint8Array | undefined>;
  set(key: string, value: Uint8Array, ttlMs?: number): Promise<void>;
  /** Deletes the entries whose keys start with `prefix`, or all entries. */
  clear(prefix?: string): Promise<void>;
}

/** Options for `InMemoryCache`. */
export interface InMemoryCacheOptions {
  /** Replaces the system's clock, mainly in tests. */
  clock?: Pick<Clock, "monotonicMs">;
  /** The maximum number of entries. The least recently used are evicted first. Default 10,000. */
  maxEntries?: number;
  /** The maximum total size of keys and values in bytes. Default 64 MiB. */
  maxBytes?: number;
}

interface Entry {
  readonly value: Uint8Array;
  readonly untilMs: number;
}

/** An in-process LRU cache with limits on entry count and total size. */
export class InMemoryCache implements Cache {
  readonly region: string | null = null;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #maxEntries: number;
  readonly #entries: LruCache<Entry>;

  constructor({
    clock = systemPorts.clock,
    maxEntries = 10_000,
    maxBytes = 64 * 1024 * 1024,
  }: InMemoryCacheOptions = {}) {
    if (!Number.isInteger(maxEntries) || maxEntries < 1) throw invalid("maxEntries", "must be a whole number above 0");
    if (!Number.isInteger(maxBytes) || maxBytes < 1) throw invalid("maxBytes", "must be a whole number above 0");
    this.#clock = clock;
    this.#maxEntries = maxEntries;
    // A key is estimated at one byte per character.
    this.#entries = createLruCache(maxBytes, ({ value }, key) => key.length + value.length);
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    const entry = this.#entries.get(key);
    if (entry && this.#clock.monotonicMs() < entry.untilMs) return entry.value.slice();
    this.#entries.delete(key);
    return undefined;
  }

  async set(key: string, value: Uint8Array, ttlMs: number = Number.POSITIVE_INFINITY): Promise<void> {
    this.#entries.set(key, { value: value.slice(), untilMs: this.#clock.monotonicMs() + ttlMs });
    if (this.#entries.size > this.#maxEntries) this.#entries.pop();
  }

  async clear(prefix = ""): Promise<void> {
    for (const key of [...this.#entries.keys()]) if (key.startsWith(prefix)) this.#entries.delete(key);
  }
}

const names: OptionNames<CachePolicy> = { keyFunc: true, ttl: true };

export function checkCache(field: string, policy: unknown): asserts policy is CachePolicy {
  if (typeof policy !== "object" || policy === null)
    throw invalid(field, "must be a cache policy, such as { ttl: 60 }");
  checkNames(`${field}.`, policy, names);
  const { keyFunc, ttl } = policy as CachePolicy;
  if (keyFunc !== undefined && typeof keyFunc !== "function") throw invalid(`${field}.keyFunc`, "must be a function");
  if (ttl !== undefined && !(typeof ttl === "number" && ttl > 0)) {
    throw invalid(`${field}.ttl`, "must be a positive number of seconds");
  }
}
