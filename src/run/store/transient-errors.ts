/** Classifies transient store errors, and adds the ID that a caller needs to retry idempotently. */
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
  return infrastructureCodes.includes(AgentmaticError.from(thrown).code);
}

const authRetryAfterMs = 1_000;

/** Adds the run ID to a store error that occurred after acceptance: the call failed, but the run continues. */
export function annotateAcceptedError(thrown: unknown, runId: string): unknown {
  return AgentmaticError.is(thrown, ...infrastructureCodes) ? withRetryRunId(thrown, runId, "is accepted") : thrown;
}

/**
 * Adds the run ID to an admission error with an unknown outcome. The first write may have succeeded even if a resend
 * was rejected.
 */
export function annotateAdmissionError(thrown: unknown, runId: string): unknown {
  // A store that reports overload has rejected the write.
  const isOutcomeUnknown = AgentmaticError.is(thrown, ...infrastructureCodes) && thrown.code !== "ResourceExhausted";
  return isOutcomeUnknown ? withRetryRunId(thrown, runId) : thrown;
}

/**
 * Rethrows an error for a service's caller. The service's own authentication failures become `Unavailable`, so that
 * callers do not blame their credentials.
 */
export function rethrowAsServiceError(thrown: unknown): never {
  if (!AgentmaticError.is(thrown, "Unauthenticated", "PermissionDenied")) throw thrown;
  const { message, details } = thrown;
  const text = `A backend rejected the service's own credentials: ${message}`;
  throw new AgentmaticError("Unavailable", text, { details, retryAfterMs: authRetryAfterMs, cause: thrown });
}

/**
 * Adds the new thread's ID to a fork error with an unknown outcome. Callers retry a fork by thread ID, not by run ID.
 */
export function annotateForkError(thrown: unknown, newThreadId: string): unknown {
  if (!AgentmaticError.is(thrown)) return thrown;
  const { runId, newThreadId: named } = thrown.details;
  const isOutcomeUnknown = named !== undefined || (runId !== undefined && isInfrastructureError(thrown));
  return isOutcomeUnknown ? withRetryThreadId(thrown, newThreadId) : thrown;
}

/** Copies the retry ID of `thrown`, if it has one, to the error that replaces it. */
export function copyRetryId(replacement: AgentmaticError, thrown: unknown): unknown {
  if (!AgentmaticError.is(thrown, ...infrastructureCodes)) return replacement;
  const { runId, newThreadId } = thrown.details;
  if (typeof newThreadId === "string") return withRetryThreadId(replacement, newThreadId);
  return typeof runId === "string" ? withRetryRunId(replacement, runId) : replacement;
}

/** Translates the run ID in an error's message and details to the one that the caller knows. */
export function mapErrorRunId(thrown: unknown, toCallerId: (runId: string) => string): unknown {
  if (!AgentmaticError.is(thrown) || typeof thrown.details.runId !== "string") return thrown;
  const runId = toCallerId(thrown.details.runId);
  const message = thrown.message.replaceAll(thrown.details.runId, () => runId);
  return withIds(thrown, { runId }, message);
}

/** Advises the caller to retry with this run ID, because a retry without it would create a second run. */
export function withRetryRunId(
  error: AgentmaticError,
  runId: string,
  outcome = "may have been accepted",
): AgentmaticError {
  return withRetryAdvice(error, "runId", runId, `run ${runId} ${outcome}`);
}

/** Advises the caller to retry a fork with this thread ID, to avoid creating a second thread. */
export function withRetryThreadId(error: AgentmaticError, newThreadId: string): AgentmaticError {
  return withRetryAdvice(error, "newThreadId", newThreadId, `thread ${newThreadId} may have been made`);
}

/** Separates a message from its retry advice. It is part of the text, because only the text always survives an RPC. */
const adviceMarker = "; call again with the same ";

/** Replaces any retry advice that an inner layer added. */
function withRetryAdvice(error: AgentmaticError, field: string, id: string, outcome: string): AgentmaticError {
  const [problem] = error.message.split(adviceMarker);
  return withIds(error, { [field]: id }, `${problem}${adviceMarker}${field}, because ${outcome}`);
}

/** Copies the error with a new message, and with `ids` in place of its run ID. */
function withIds(error: AgentmaticError, ids: Record<string, string>, message: string): AgentmaticError {
  const { code, retryAfterMs } = error;
  const { runId: _runId, ...details } = error.details;
  const options = { details: { ...details, ...ids }, cause: error };
  return new AgentmaticError(code, message, retryAfterMs === undefined ? options : { ...options, retryAfterMs });
}
