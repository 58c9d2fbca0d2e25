/** Queue limits, in total and per queue key (typically a tenant or user). */
import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkCount, isObject } from "../../../run/request/field-validators.ts";
import { checkRate, type RateLimit } from "../../../run/token-bucket.ts";

/** Queue limits for one fairness key, such as a tenant. */
export interface KeyLimits {
  /**
   * The most runs of this key that may wait. Further ones fail with `ResourceExhausted`. Default: only the queue's
   * `max` applies.
   */
  readonly waiting?: number;
  /** The most runs of this key that execute at once. Default: unlimited. */
  readonly concurrency?: number;
  /** How fast runs of this key may start. Default: unlimited. */
  readonly rate?: RateLimit;
  /**
   * The key's fair-queueing weight, from 1 to 1,000. Under contention, a share of 2 starts twice as many runs as a
   * share of 1. Default: 1.
   */
  readonly share?: number;
}

/** Limits and fairness settings for a coordinator's run queue. */
export interface QueueOptions {
  /**
   * Whether a key's `concurrency`, `waiting` and `rate` apply to each coordinator or peer, or to all of them together.
   * `cluster` needs a shared store with one residency zone, and a `concurrency` of at most 500. `max` and `share` always
   * apply per coordinator. Default: `coordinator`.
   */
  readonly scope?: "coordinator" | "cluster";
  /** The most accepted runs that may wait for a worker. Further ones fail with `ResourceExhausted`. Default: 10,000. */
  readonly max?: number;
  /** Limits applied to each key separately. Runs without a key or caller are unlimited and are scheduled as one key. */
  readonly perKey?: KeyLimits;
  /** Limits for specific keys, which replace `perKey`. */
  readonly keys?: Readonly<Record<string, KeyLimits>>;
}

export const defaultMaxQueued = 10_000;
export const queueScopes: readonly string[] = ["coordinator", "cluster"];
/** A key's permits must fit in one document. */
export const maxClusterConcurrency = 500;
const maxShare = 1_000;

const noLimits: KeyLimits = {};
const queueNames: OptionNames<QueueOptions> = { scope: true, max: true, perKey: true, keys: true };
const limitNames: OptionNames<KeyLimits> = { waiting: true, concurrency: true, rate: true, share: true };

/** Throws `InvalidArgument`, naming the field. */
export function checkQueue(options: QueueOptions): void {
  if (!isObject(options)) throw invalid("queue", "must be an object");
  checkNames("queue.", options, queueNames);
  const { scope = "coordinator", max = defaultMaxQueued, perKey = noLimits, keys = {} } = options;
  if (!queueScopes.includes(scope as string)) throw invalid("queue.scope", 'must be "coordinator" or "cluster"');
  const maxConcurrency = scope === "cluster" ? maxClusterConcurrency : Number.MAX_SAFE_INTEGER;
  checkCount("queue.max", max, 1, Number.MAX_SAFE_INTEGER);
  checkLimits("queue.perKey", perKey, maxConcurrency);
  if (!isObject(keys)) throw invalid("queue.keys", "must be an object with limits by key");
  for (const [key, limits] of Object.entries(keys)) checkLimits(`queue.keys.${key}`, limits, maxConcurrency);
}

function checkLimits(field: string, limits: unknown, maxConcurrency: number): void {
  if (!isObject(limits)) throw invalid(field, "must be an object");
  checkNames(`${field}.`, limits, limitNames);
  const { waiting, concurrency, rate, share } = limits;
  if (waiting !== undefined) checkCount(`${field}.waiting`, waiting, 1, Number.MAX_SAFE_INTEGER);
  if (concurrency !== undefined) checkCount(`${field}.concurrency`, concurrency, 1, maxConcurrency);
  checkRate(`${field}.rate`, rate);
  if (share !== undefined) checkCount(`${field}.share`, share, 1, maxShare);
}

export function limitsForKey({ perKey = noLimits, keys = {} }: QueueOptions, key: string): KeyLimits {
  if (key === "") return noLimits;
  return Object.hasOwn(keys, key) ? keys[key]! : perKey;
}
