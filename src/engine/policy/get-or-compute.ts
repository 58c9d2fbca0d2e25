/** Looks results up in a cache, and builds their keys. */
import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { type Flights, singleFlight } from "../../util/concurrency/single-flight.ts";
import { discardIfPromise } from "../../util/discard-if-promise.ts";
import type { Cache, CachePolicy } from "./cache.ts";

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
