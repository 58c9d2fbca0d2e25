/** Caches node results by input. The option names match LangGraph.js. */
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../errors.ts";
import { type Clock, type Ports, systemPorts } from "../ports.ts";
import { discardIfPromise } from "../util/discard-if-promise.ts";
import { type Flights, singleFlight } from "../util/single-flight.ts";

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
  readonly #maxBytes: number;
  readonly #entries: Map<string, Entry> = new Map();
  #bytes = 0;

  constructor({
    clock = systemPorts.clock,
    maxEntries = 10_000,
    maxBytes = 64 * 1024 * 1024,
  }: InMemoryCacheOptions = {}) {
    if (!Number.isInteger(maxEntries) || maxEntries < 1) throw invalid("maxEntries", "must be a whole number above 0");
    if (!Number.isInteger(maxBytes) || maxBytes < 1) throw invalid("maxBytes", "must be a whole number above 0");
    this.#clock = clock;
    this.#maxEntries = maxEntries;
    this.#maxBytes = maxBytes;
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    const entry = this.#entries.get(key);
    if (!entry) return undefined;
    this.#drop(key);
    if (this.#clock.monotonicMs() >= entry.untilMs) return undefined;
    this.#insert(key, entry);
    return entry.value.slice();
  }

  async set(key: string, value: Uint8Array, ttlMs: number = Number.POSITIVE_INFINITY): Promise<void> {
    this.#drop(key);
    if (bytesOf(key, value) > this.#maxBytes) return;
    this.#insert(key, { value: value.slice(), untilMs: this.#clock.monotonicMs() + ttlMs });
    for (const oldest of this.#entries.keys()) {
      if (this.#entries.size <= this.#maxEntries && this.#bytes <= this.#maxBytes) break;
      this.#drop(oldest);
    }
  }

  async clear(prefix = ""): Promise<void> {
    for (const key of [...this.#entries.keys()]) if (key.startsWith(prefix)) this.#drop(key);
  }

  #insert(key: string, entry: Entry): void {
    this.#entries.set(key, entry);
    this.#bytes += bytesOf(key, entry.value);
  }

  #drop(key: string): void {
    const entry = this.#entries.get(key);
    if (!entry) return;
    this.#bytes -= bytesOf(key, entry.value);
    this.#entries.delete(key);
  }
}

/** Estimates an entry's size, assuming one byte per key character. */
function bytesOf(key: string, value: Uint8Array): number {
  return key.length + value.length;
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

/** Returns the key prefix of a graph, version or node, for use with `Cache.clear`. */
export function cachePrefix(graph: string, version?: string, node?: string): string {
  const parts = [graph, version, node];
  const given = parts.slice(0, parts.includes(undefined) ? parts.indexOf(undefined) : parts.length);
  return `${JSON.stringify(given).slice(0, -1)},`;
}

export interface CacheScope {
  readonly graph: string;
  readonly version: string;
  readonly node: string;
  readonly ports: Pick<Ports, "logger" | "timers">;
  readonly cache: Cache;
  /** The run's allowed regions. They are part of the key, so entries are never shared between residency rules. */
  readonly regions?: readonly string[] | undefined;
  /** The run's tenant. It is part of the key, because a result may come from that tenant's `ctx.store`. */
  readonly tenant?: string | undefined;
  /** Set if the run has per-user memory, for the same reason. */
  readonly user?: string | undefined;
  /** Encodes an input uniquely. A hash is sufficient and keeps keys short. */
  readonly encode: (input: unknown) => Uint8Array;
  /** Identifies the value's format. It is part of the key, so readers see only entries that they can decode. */
  readonly format?: string;
  /** If true, skips the lookup and overwrites the entry. */
  readonly refresh?: boolean;
  /** Adds context to an error thrown by `encode` or `keyFunc`. */
  readonly wrapKeyError?: (thrown: unknown) => unknown;
  /** Cancels only this caller. Other callers waiting for the same key continue. */
  readonly signal?: AbortSignal;
}

/** A cache request that takes longer than this counts as a miss. */
const requestTimeoutMs = 2_000;

/** Tracks running computations, so that concurrent calls with the same key compute only once. */
const inFlight: WeakMap<Cache, Flights<Uint8Array>> = new WeakMap();

/**
 * Returns the cached value, or computes and caches it. Cache failures count as misses.
 *
 * @throws `InvalidArgument` if `keyFunc` does not return a string.
 */
export async function getOrCompute(
  policy: CachePolicy,
  input: unknown,
  scope: CacheScope,
  compute: () => Promise<Uint8Array>,
): Promise<Uint8Array> {
  const { cache, signal } = scope;
  const key = keyOf(policy, input, scope);
  const flights = inFlight.get(cache) ?? new Map();
  inFlight.set(cache, flights);
  const work = async () => {
    const cached = scope.refresh ? undefined : await tryCacheRequest(() => cache.get(key), scope);
    if (cached) return cached;
    const value = await compute();
    const ttlMs = policy.ttl === undefined || policy.ttl === Number.POSITIVE_INFINITY ? undefined : policy.ttl * 1_000;
    await tryCacheRequest(() => cache.set(key, value, ttlMs), scope);
    return value;
  };
  return await singleFlight(flights, key, work, signal);
}

/** Starts the format, residency and tenant segments of a key. At the start of a custom key it is escaped by doubling. */
const scopeMarker = "@";

function keyOf(policy: CachePolicy, input: unknown, scope: CacheScope): string {
  try {
    return buildKey(policy, input, scope);
  } catch (thrown) {
    throw scope.wrapKeyError ? scope.wrapKeyError(thrown) : thrown;
  }
}

function buildKey({ keyFunc }: CachePolicy, input: unknown, scope: CacheScope): string {
  const { graph, version, node, encode, regions, tenant, user } = scope;
  const format = scope.format === undefined ? "" : `${scopeMarker}${JSON.stringify(scope.format)}`;
  const rule = regions ? `${scopeMarker}${JSON.stringify([...regions].sort())}` : "";
  const owner = (tenant ?? user) === undefined ? "" : `${scopeMarker}${JSON.stringify({ tenant, user })}`;
  const prefix = `${cachePrefix(graph, version, node)}${format}${rule}${owner}`;
  if (!keyFunc) return `${prefix}${hexOf(encode(input))}`;
  const customKey: unknown = keyFunc([input]);
  discardIfPromise(customKey);
  if (typeof customKey !== "string")
    throw invalid("cachePolicy.keyFunc", `must return a string, but returned ${typeof customKey}`);
  return `${prefix}${customKey.startsWith(scopeMarker) ? scopeMarker : ""}${customKey}`;
}

/** Runs a cache request, and returns undefined if it fails or times out. */
export function tryCacheRequest<T>(
  request: () => Promise<T>,
  { ports, node }: Pick<CacheScope, "ports" | "node">,
): Promise<T | undefined> {
  return new Promise((resolve) => {
    const cancel = ports.timers.after(requestTimeoutMs, () => {
      ports.logger.log("warn", "Cache request timed out; continuing without the cache", {
        node,
        answerMs: requestTimeoutMs,
      });
      resolve(undefined);
    });
    const failed = (thrown: unknown) => {
      cancel();
      ports.logger.log("warn", "Cache request failed; continuing without the cache", {
        node,
        code: AgentmaticError.from(thrown).code,
      });
      resolve(undefined);
    };
    try {
      request().then((answer) => {
        cancel();
        resolve(answer);
      }, failed);
    } catch (thrown) {
      failed(thrown);
    }
  });
}

function hexOf(bytes: Uint8Array): string {
  let text = "";
  for (const byte of bytes) text += hex[byte];
  return text;
}

const hex: readonly string[] = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));
