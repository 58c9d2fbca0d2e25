/** Adds to an error the run or thread ID with which the caller can retry without creating a duplicate. */
import { AgentmaticError } from "../../errors.ts";
import { infrastructureCodes, isInfrastructureError } from "./transient-store-errors.ts";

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

/** Like `mapErrorRunId`, for an error that tells the caller which `threadId` to pass. */
export function mapErrorThreadId(thrown: unknown, toCallerId: (threadId: string) => string): unknown {
  if (!AgentmaticError.is(thrown, "InvalidArgument") || typeof thrown.details.threadId !== "string") return thrown;
  const threadId = toCallerId(thrown.details.threadId);
  return withIds(
    thrown,
    { threadId },
    thrown.message.replaceAll(thrown.details.threadId, () => threadId),
  );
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
