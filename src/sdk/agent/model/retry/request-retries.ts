/** Decides whether and when a failed model request is sent again. */
import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import { requestedDelayMs } from "../../../../engine/policy/requested-delay.ts";
import { sleepWithHeartbeat } from "../../../../engine/policy/sleep-with-heartbeat.ts";
import { backoffDelayMs } from "../../../../util/backoff.ts";
import { isPromptRejection, isRetryableModelError } from "../classify-model-errors.ts";
import { parseRateLimitError, type RateLimitPolicy, waitForRateLimit } from "./provider-rate-limit.ts";

export interface RequestRetryOptions {
  readonly rateLimit?: RateLimitPolicy | false | undefined;
  /** True if the node has a retry policy, whose attempts the default retries would multiply. */
  readonly hasRetryPolicy?: boolean;
}

const defaultMaxRetries = 2;

/** The retries of one request. Rate-limit responses and other transient errors are counted separately. */
export class RequestRetries {
  readonly #context: NodeContext;
  readonly #rateLimit: RateLimitPolicy | false;
  readonly #maxRetries: number;
  #retries = 0;
  #rateLimitedAttempts = 0;
  #waitedMs = 0;

  constructor(
    { rateLimit = {}, hasRetryPolicy }: RequestRetryOptions,
    maxRetries: number | undefined,
    context: NodeContext,
  ) {
    this.#context = context;
    this.#maxRetries = maxRetries ?? (hasRetryPolicy ? 0 : defaultMaxRetries);
    this.#rateLimit = rateLimit && maxRetries !== undefined ? { maxTries: maxRetries + 1, ...rateLimit } : rateLimit;
  }

  /** Sleeps until the next attempt is due. Throws if the error is permanent, or no attempts or time remain. */
  async waitOrThrow(thrown: unknown): Promise<void> {
    const { ports, signal, deadlineMs = Number.POSITIVE_INFINITY } = this.#context;
    if (parseRateLimitError(thrown, ports.clock.wallMs())) {
      const failed = { attempt: ++this.#rateLimitedAttempts, waitedMs: this.#waitedMs, thrown };
      this.#waitedMs += await waitForRateLimit(this.#context, this.#rateLimit, failed);
      return;
    }
    if (signal.aborted || this.#retries >= this.#maxRetries) throw thrown;
    if (!isRetryableModelError(thrown) || isPromptRejection(thrown)) throw thrown;
    const { initialMs = 500, maxDelayMs: maxMs = 30_000 } = this.#rateLimit || {};
    const backoffMs = backoffDelayMs({ initialMs, maxMs }, this.#retries++, ports.random);
    const delayMs = Math.max(backoffMs, Math.min(requestedDelayMs(thrown), maxMs));
    if (ports.clock.monotonicMs() + delayMs >= deadlineMs) throw thrown;
    await sleepWithHeartbeat(this.#context, delayMs);
  }
}
