/** Reads from an error how long its service wants the client to wait. */

import { readResponseHeader } from "../../run/errors/http-status.ts";
import { readProperty } from "../../util/read-property.ts";
import { hasNoRequestsLeft, isSecondaryRateLimit, unwrapClientError } from "./error-classification.ts";

/** GitHub asks for at least a minute if the response names no time. */
const secondaryLimitDelayMs = 60_000;

/** Returns the delay from the error's `retryAfterMs` or its Retry-After header, or 0. A date there counts only if `nowMs` is given. */
export function requestedDelayMs(thrown: unknown, nowMs?: number): number {
  const inner = unwrapClientError(thrown);
  // The errors of the AI SDK's gateway have the response in their cause.
  for (const error of [thrown, inner, readProperty(inner, "cause")]) {
    const value = readProperty(error, "retryAfterMs");
    if (typeof value === "number" && value > 0) return value;
    const text = readRetryAfter(error);
    const delayMs = nowMs !== undefined && text.endsWith("GMT") ? Date.parse(text) - nowMs : Number(text) * 1_000;
    if (delayMs > 0) return delayMs;
  }
  return 0;
}

/** Returns the time until a used-up rate limit such as GitHub's is reset, or 0. */
export function rateLimitResetMs(thrown: unknown, nowMs: number): number {
  const error = unwrapClientError(thrown);
  if (!hasNoRequestsLeft(error)) return isSecondaryRateLimit(error) ? secondaryLimitDelayMs : 0;
  const reset = readResponseHeader(error, "x-ratelimit-reset");
  // Ten digits are seconds since 1970. Other services use this header for a duration or for milliseconds.
  return /^\d{10}$/.test(reset) ? Math.max(0, Number(reset) * 1_000 - nowMs) : 0;
}

function readRetryAfter(thrown: unknown): string {
  // Slack's client keeps only the seconds.
  const seconds = readProperty(thrown, "retryAfter");
  if (readProperty(thrown, "code") === "slack_webapi_rate_limited_error" && typeof seconds === "number")
    return String(seconds);
  return readResponseHeader(thrown, "retry-after");
}
