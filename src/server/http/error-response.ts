import { AgentmaticError, errorCodes } from "../../errors.ts";
import { isInputTooLarge } from "../../run/request/input-limits.ts";

/** Converts an error to a JSON response. */
export function toErrorResponse(thrown: unknown): Response {
  const error = maskUnexpectedError(thrown);
  const { code, message, details, retryAfterMs } = error;
  const headers = {
    ...(retryAfterMs === undefined ? {} : { "retry-after": String(Math.ceil(retryAfterMs / 1000)) }),
    // RFC 9110, section 11.6.1.
    ...(code === "Unauthenticated" ? { "www-authenticate": "Bearer" } : {}),
  };
  // 429 would invite a retry that can never succeed.
  const status = isInputTooLarge(error) ? 413 : errorCodes[code].http;
  return Response.json({ error: { code, message, details } }, { status, headers });
}

/** Hides the message of an unexpected error, because it may contain state. */
export function maskUnexpectedError(thrown: unknown): AgentmaticError {
  return AgentmaticError.is(thrown) ? AgentmaticError.from(thrown) : new AgentmaticError("Internal", "internal error");
}
