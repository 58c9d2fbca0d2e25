/**
 * The registry of cluster-wide request and token rate limits. Their state lives in the run store, so all processes that
 * use the store share them.
 */
import { AgentmaticError } from "../../../errors.ts";
import {
  type DocumentPut,
  documentConflict,
  type StoredDocument,
} from "../../../run/store/document-store-interface.ts";
import { burstOf, type RateLimit } from "../../../run/token-bucket.ts";
import { checkLimit, type LimitPolicy } from "./limit-policy.ts";
import { type Documents, type LimitPorts, type LimitWaitOptions, SharedLimit } from "./shared-limit.ts";

/** A permit to make one call under a shared rate limit. */
export interface LimitPass {
  /** Reports the call's actual token usage. It has no effect unless the limit counts tokens. */
  used(tokens: number): void;
}

interface RegisteredLimit {
  readonly settings: string;
  readonly limit: SharedLimit;
}

const maxLimits = 10_000;

export class LimitRegistry {
  readonly #stores: WeakMap<object, Map<string, RegisteredLimit>> = new WeakMap();

  /**
   * Waits for a permit, or until the signal aborts. Without a document store, the limit is local to this process.
   *
   * @throws `ResourceExhausted`, with `retryAfterMs`, once the wait is certain to exceed the deadline or `maxWaitMs`.
   * @throws `FailedPrecondition` if a limit with this name already has different settings.
   */
  async take(
    policy: LimitPolicy,
    documents: Documents | undefined,
    ports: LimitPorts,
    waiting: LimitWaitOptions,
  ): Promise<LimitPass> {
    const limit = this.#limit(policy, documents, ports);
    const taken = await limit.take(waiting);
    return { used: (tokens) => limit.correct(tokens - taken) };
  }

  #limit(policy: LimitPolicy, documents: Documents | undefined, ports: LimitPorts): SharedLimit {
    const store = documents ?? ports.clock;
    let limits = this.#stores.get(store);
    if (!limits) {
      limits = new Map();
      this.#stores.set(store, limits);
    }
    const settings = describeSettings(policy);
    const known = limits.get(policy.name);
    if (known) {
      if (known.settings === settings) return known.limit;
      const text = `limit "${policy.name}" has two definitions: (${known.settings}) and (${settings}); use the same settings everywhere, or another name`;
      throw new AgentmaticError("FailedPrecondition", text, { details: { limit: policy.name } });
    }
    checkLimit("limit", policy);
    if (limits.size >= maxLimits) evictIdleLimits(limits);
    const limit = new SharedLimit(policy, documents ?? new LocalDocuments(), ports);
    limits.set(policy.name, { settings, limit });
    return limit;
  }
}

/** The registry shared by all graphs in this process. */
export const defaultLimits: LimitRegistry = new LimitRegistry();

function describeSettings({ requests, tokens, maxWaitMs }: LimitPolicy): string {
  const text = (what: string, rate: RateLimit | undefined) =>
    rate ? [`${rate.perMinute} ${what} a minute, ${burstOf(rate)} at once`] : [];
  const wait = maxWaitMs === undefined ? [] : [`${maxWaitMs} ms to wait`];
  return [...text("requests", requests), ...text("tokens", tokens), ...wait].join(", ");
}

/** Evicts idle limiters. Their consumed capacity remains recorded in the store. */
function evictIdleLimits(limits: Map<string, RegisteredLimit>): void {
  for (const [name, { limit }] of limits) if (limit.idle) limits.delete(name);
  if (limits.size < maxLimits) return;
  throw new AgentmaticError(
    "ResourceExhausted",
    `Too many shared rate limits are in use; the maximum is ${maxLimits}`,
    {
      retryAfterMs: 1_000,
    },
  );
}

/** Holds one limit's state in memory, for runs without a document store. */
class LocalDocuments implements Documents {
  #stored: StoredDocument | undefined;

  async getDocument(): Promise<StoredDocument | undefined> {
    return this.#stored;
  }

  async putDocument({ key, version, expected, value }: DocumentPut): Promise<void> {
    if ((this.#stored?.version ?? null) !== expected) throw documentConflict(key);
    this.#stored = { key, version, value };
  }
}
