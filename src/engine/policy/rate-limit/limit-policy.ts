/** The configuration of shared rate limits. */
import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkMs, isObject } from "../../../run/request/field-validators.ts";
import type { DocumentKey } from "../../../run/store/collections.ts";
import { checkDocumentKey } from "../../../run/store/document-store-interface.ts";
import { checkRate, type RateLimit } from "../../../run/token-bucket.ts";

/**
 * A rate limit shared by all processes on a store. Set `requests`, `tokens` or both.
 *
 * @example
 * ```ts
 * builder.addNode("search", search, { sharedLimit: { name: "search-api", requests: { perMinute: 600 } } });
 * ```
 */
export interface LimitPolicy {
  /** Identifies the limit. All processes on a store share limits by name and must use the same settings. */
  readonly name: string;
  /** Limits the number of calls. */
  readonly requests?: RateLimit;
  /** Limits model input and output tokens. Usage is known only after a call, so any excess delays later calls. */
  readonly tokens?: RateLimit;
  /** The maximum wait for capacity in milliseconds, within the run's deadline. With 0, a call fails if there is none. Default 300,000. */
  readonly maxWaitMs?: number;
}

/** A fixed rate limit, or a function that selects one for each call, such as one limit per customer. */
export type SharedModelLimit = LimitPolicy | ((context: LimitContext) => LimitPolicy);

/** The members of `ctx` from which a function selects a limit. */
export interface LimitContext {
  readonly runId: string;
  readonly threadId: string;
  readonly context: Readonly<Record<string, unknown>>;
}

const names: OptionNames<LimitPolicy> = { name: true, requests: true, tokens: true, maxWaitMs: true };

export function checkSharedLimit(limit: SharedModelLimit | undefined, field: string): void {
  if (limit !== undefined && typeof limit !== "function") checkLimit(field, limit);
}

export function selectLimit(limit: SharedModelLimit, context: LimitContext): LimitPolicy {
  if (typeof limit !== "function") return limit;
  const selected = limit(context);
  checkLimit("sharedLimit", selected);
  return selected;
}

export function checkLimit(field: string, policy: unknown): asserts policy is LimitPolicy {
  if (!isObject(policy))
    throw invalid(field, 'must be a rate limit, such as { name: "openai", requests: { perMinute: 60 } }');
  checkNames(`${field}.`, policy, names);
  const { name, requests, tokens, maxWaitMs } = policy;
  if (typeof name !== "string" || name === "") throw invalid(`${field}.name`, "must be a non-empty string");
  checkDocumentKey(limitKey(name));
  if (requests === undefined && tokens === undefined)
    throw invalid(field, "must set `requests` or `tokens`, such as requests: { perMinute: 60 }");
  checkRate(`${field}.requests`, requests);
  checkRate(`${field}.tokens`, tokens);
  if (maxWaitMs !== 0) checkMs(`${field}.maxWaitMs`, maxWaitMs);
}

/** Returns the key of the store document that holds the limit's token buckets. */
export function limitKey(name: string): DocumentKey {
  return `limit/${name}`;
}
