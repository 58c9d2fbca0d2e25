/** Retries the requests that a model provider throttles, within the run's deadline. */

import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import { sleepWithHeartbeat } from "../../../../engine/policy/sleep-with-heartbeat.ts";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../../errors.ts";
import { backoffDelayMs, withJitter } from "../../../../util/backoff.ts";
import { isContextLengthError } from "../classify-model-errors.ts";

/** Configures retries after a model provider returns HTTP 429, 503 or 529. */
export interface RateLimitPolicy {
  /** The maximum number of attempts, including the first. Default 6. */
  readonly maxTries?: number;
  /**
   * The first delay in milliseconds if the provider sends no Retry-After header. Doubles on each retry. Default 1,000.
   */
  readonly initialMs?: number;
  /** The maximum backoff delay in milliseconds. Default 30,000. */
  readonly maxDelayMs?: number;
  /** The maximum total wait for one model call, in milliseconds. Default 300,000. */
  readonly maxWaitMs?: number;
}

type WaitContext = Pick<NodeContext, "ports" | "signal" | "deadlineMs" | "heartbeat">;

const names: OptionNames<RateLimitPolicy> = { maxTries: true, initialMs: true, maxDelayMs: true, maxWaitMs: true };
const maxAllowedTries = 100;
const dayMs = 86_400_000;
/** Up to 10% of jitter is added to Retry-After, capped at this value, so that clients do not retry together. */
const maxJitterMs = 1_000;
/** The HTTP statuses for Too Many Requests, Service Unavailable and Overloaded. */
const rateLimitStatuses: ReadonlySet<unknown> = new Set([429, 503, 529]);

export function checkRateLimit(policy: RateLimitPolicy | false | undefined, field: string): void {
  if (policy === undefined || policy === false) return;
  if (typeof policy !== "object" || policy === null)
    throw invalid(field, "must be a rate limit policy object, or false");
  checkNames(`${field}.`, policy, names);
  const { maxTries, ...times } = policy;
  if (maxTries !== undefined && !(Number.isInteger(maxTries) && maxTries >= 1 && maxTries <= maxAllowedTries)) {
    throw invalid(`${field}.maxTries`, `must be a whole number from 1 to ${maxAllowedTries}`);
  }
  for (const key of ["initialMs", "maxDelayMs", "maxWaitMs"] as const) {
    const value: unknown = times[key];
    if (value !== undefined && !(typeof value === "number" && value >= 1 && value <= dayMs)) {
      throw invalid(`${field}.${key}`, `must be milliseconds from 1 to ${dayMs}`);
    }
  }
}

/** A failed model request, with its attempt number and the total time already spent waiting. */
export interface FailedAttempt {
  readonly attempt: number;
  readonly waitedMs: number;
  readonly thrown: unknown;
}

/**
 * Sleeps after a rate-limit error and returns the delay in milliseconds. Rethrows any other error.
 *
 * @throws `ResourceExhausted`, with `retryAfterMs`, if waiting would exceed the run's deadline or the policy's limits.
 */
export async function waitForRateLimit(
  context: WaitContext,
  policy: RateLimitPolicy | false,
  failed: FailedAttempt,
): Promise<number> {
  const { attempt, waitedMs, thrown } = failed;
  const limit = policy === false ? undefined : parseRateLimitError(thrown, context.ports.clock.wallMs());
  if (policy === false || !limit || context.signal.aborted) throw thrown;
  const delayMs = computeDelayMs(context, policy, attempt, limit, waitedMs, thrown);
  await sleepWithHeartbeat(context, delayMs);
  return delayMs;
}

interface RateLimitResponse {
  readonly status: number;
  /** The delay that the provider requested, or 0 if it requested none. */
  readonly retryAfterMs: number;
}

/** Returns the delay before the next attempt. Throws `ResourceExhausted` if no attempts or time remain. */
function computeDelayMs(
  { ports, deadlineMs }: WaitContext,
  policy: RateLimitPolicy,
  attempt: number,
  { status, retryAfterMs }: RateLimitResponse,
  waitedMs: number,
  cause: unknown,
): number {
  const { maxTries = 6, initialMs = 1_000, maxDelayMs = 30_000, maxWaitMs = 300_000 } = policy;
  const minDelayMs =
    retryAfterMs > 0 ? retryAfterMs : backoffDelayMs({ initialMs, maxMs: maxDelayMs }, attempt - 1, ports.random);
  const remainingMs = Math.min(
    maxWaitMs - waitedMs,
    deadlineMs === undefined ? Number.POSITIVE_INFINITY : deadlineMs - ports.clock.monotonicMs(),
  );
  if (attempt < maxTries && minDelayMs < remainingMs) {
    const jitterMs = retryAfterMs > 0 ? withJitter(Math.min(retryAfterMs / 10, maxJitterMs), ports.random, [0, 1]) : 0;
    return Math.min(minDelayMs + jitterMs, remainingMs);
  }
  const requestedDelay = retryAfterMs > 0 ? ` and requested a delay of ${Math.ceil(retryAfterMs)} ms` : "";
  const why =
    attempt >= maxTries
      ? `giving up after ${attempt} attempts`
      : `only ${Math.max(0, Math.floor(remainingMs))} ms remain before the deadline or rateLimit.maxWaitMs`;
  const text = `The model provider returned HTTP ${status}${requestedDelay}; ${why}`;
  throw new AgentmaticError("ResourceExhausted", text, {
    cause,
    retryAfterMs: Math.ceil(minDelayMs),
    details: { status },
  });
}

/** Recognizes a rate-limit error by the shape of the AI SDK's `APICallError`. Returns undefined for other errors. */
export function parseRateLimitError(thrown: unknown, wallMs: number): RateLimitResponse | undefined {
  const { statusCode, responseHeaders, responseBody } = fieldsOf(thrown);
  if (!rateLimitStatuses.has(statusCode) || isContextLengthError(thrown)) return undefined;
  // An exhausted billing quota also returns 429, but retrying does not help.
  if (typeof responseBody === "string" && responseBody.includes("insufficient_quota")) return undefined;
  const headers = new Map(
    Object.entries(fieldsOf(responseHeaders)).map(([name, value]) => [name.toLowerCase(), value] as const),
  );
  // Gemini puts the delay in the body, as a `google.rpc.RetryInfo`.
  const bodySeconds = /"retryDelay":\s*"([\d.]+)s"/.exec(String(responseBody))?.[1];
  const exact = Number(headers.get("retry-after-ms") ?? Number.NaN);
  const retryAfterMs = exact > 0 ? exact : readRetryAfter(headers.get("retry-after") ?? bodySeconds, wallMs);
  return { status: statusCode as number, retryAfterMs };
}

/** Parses Retry-After, in seconds or as a date (RFC 9110, section 10.2.3), to milliseconds. Returns 0 if invalid. */
function readRetryAfter(value: unknown, wallMs: number): number {
  if (typeof value !== "string" || value.trim() === "") return 0;
  const seconds = Number(value);
  const retryAfterMs = Number.isNaN(seconds) ? Date.parse(value) - wallMs : seconds * 1_000;
  return retryAfterMs > 0 ? retryAfterMs : 0;
}

function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null ? (value as Record<string, unknown>) : {};
}
