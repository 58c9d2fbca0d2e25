/** Retries the broken responses that the AI SDK gives up on, under the rules of our own agents. */
import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import { readProperty } from "../../../../util/read-property.ts";
import { isPromptRejection, isRetryableModelError } from "../../../agent/model/classify-model-errors.ts";
import { RequestRetries } from "../../../agent/model/retry/request-retries.ts";

/** Ends an execution of an agent's loop that has got part of a broken response. A new execution requests it again. */
export class LoopRestart extends Error {}

/** The retries of one step. */
export class ResponseRetries {
  readonly #retries: RequestRetries;

  constructor(maxRetries: number | undefined, context: NodeContext) {
    this.#retries = new RequestRetries({ rateLimit: { maxTries: (maxRetries ?? 2) + 1 } }, maxRetries, context);
  }

  /** Returns true once the next attempt is due, or false if there is none. */
  async wait(error: unknown, signal: AbortSignal | undefined): Promise<boolean> {
    if (signal?.aborted) return false;
    const [waited] = await Promise.allSettled([this.#retries.waitOrThrow(error)]);
    return waited.status === "fulfilled" && !signal?.aborted;
  }
}

export function isTransient(error: unknown): boolean {
  return (isRetryableModelError(error) || readProperty(error, "statusCode") === 429) && !isPromptRejection(error);
}

/** The SDK itself retries a request that rejects with an error marked as retryable, within the same `maxRetries`. */
export function isMissedBySdk(error: unknown): boolean {
  return isRetryableModelError(error) && readProperty(error, "isRetryable") !== true;
}
