/** Classifies the store errors that are transient, and so are not the fault of a run or its caller. */
import { AgentmaticError, type ErrorCode } from "../../errors.ts";

/**
 * Errors after which the same store call may succeed. A timed-out call may even have been applied. Authentication
 * errors are included because they occur briefly during credential rotation.
 */
export const transientCodes: readonly ErrorCode[] = [
  "Unavailable",
  "ResourceExhausted",
  "DeadlineExceeded",
  "Unauthenticated",
  "PermissionDenied",
];

/**
 * Store errors that say nothing about the run, and so must not fail it. `Internal` is any error that the saver did not classify,
 * such as a plain `Error` from a user-written saver or a vendor's undocumented quota message.
 */
export const infrastructureCodes: readonly ErrorCode[] = [...transientCodes, "Internal", "Timeout", "CircuitOpen"];

export function isInfrastructureError(thrown: unknown): boolean {
  const error = AgentmaticError.from(thrown);
  return infrastructureCodes.includes(error.code) && !isLimitError(error);
}

/**
 * Whether a request exceeded a fixed limit on size or number. Overload has the same code, but passes by itself. An error for
 * such a limit names it in `details.limit`, and has no `retryAfterMs`.
 */
export function isLimitError({ code, details, retryAfterMs }: AgentmaticError): boolean {
  const namesLimit = details.limit !== undefined || details.reason === "tooLarge";
  return code === "ResourceExhausted" && namesLimit && retryAfterMs === undefined;
}

const authRetryAfterMs = 1_000;

/**
 * Rethrows an error for a service's caller. The service's own authentication failures become `Unavailable`, so that
 * callers do not blame their credentials.
 */
export function rethrowAsServiceError(thrown: unknown): never {
  if (!AgentmaticError.is(thrown, "Unauthenticated", "PermissionDenied")) throw thrown;
  const { message, details } = thrown;
  // An error that names a field refuses the caller's request.
  if (details.field !== undefined) throw thrown;
  const text = `A backend rejected the service's own credentials: ${message}`;
  throw new AgentmaticError("Unavailable", text, { details, retryAfterMs: authRetryAfterMs, cause: thrown });
}
