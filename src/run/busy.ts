/** A store that cannot do now what it is asked, and what callers are told of that. */
import { AgentmaticError, type ErrorCode } from "../errors.ts";

/**
 * Of a store that may answer the same call later. One that took too long may even have done it; one whose password or
 * privileges are being changed refuses one call and serves the next, by which the run would be ended for good.
 */
export const busy: readonly ErrorCode[] = [
  "Unavailable",
  "ResourceExhausted",
  "DeadlineExceeded",
  "Unauthenticated",
  "PermissionDenied",
];

const refusedAgainMs = 1_000;

/** What was thrown while a run was looked after. Where the store was busy the call is over, and the run is not. */
export function ofAccepted(thrown: unknown, runId: string): unknown {
  return AgentmaticError.is(thrown, ...busy) ? withRun(thrown, runId, "is accepted") : thrown;
}

/** What was thrown by an admission. One without an answer may have come through, also where it was refused when it was sent again. */
export function ofAdmission(thrown: unknown, runId: string): unknown {
  const isOpen = AgentmaticError.is(thrown, "Unavailable", "DeadlineExceeded", "Unauthenticated", "PermissionDenied");
  return isOpen ? withRun(thrown, runId, "may have been accepted") : thrown;
}

/**
 * Throws what a service met while it answered. Where its own password or privileges were refused, the code would tell its caller that
 * his are no good: he would sign in anew, or give up.
 */
export function throwOfService(thrown: unknown): never {
  if (!AgentmaticError.is(thrown, "Unauthenticated", "PermissionDenied")) throw thrown;
  const { message, details } = thrown;
  const text = `the service itself was refused: ${message}`;
  throw new AgentmaticError("Unavailable", text, { details, retryAfterMs: refusedAgainMs, cause: thrown });
}

/** Whoever repeats the call without the run's id makes a second run. */
function withRun(error: AgentmaticError, runId: string, standing: string): AgentmaticError {
  return naming(error, { runId }, `${error.message}; run ${runId} ${standing}: call again with this runId`);
}

/** A fork is a run too, but is repeated by the thread that it makes. */
export function ofFork(thrown: unknown, newThreadId: string): unknown {
  if (!AgentmaticError.is(thrown, ...busy) || thrown.details.runId === undefined) return thrown;
  return naming(thrown, { newThreadId }, thrown.message.replace(/runId$/, "newThreadId"));
}

/** Where the error names a run by which its call is to be repeated: the same with the id that the caller knows. */
export function renamed(thrown: unknown, known: (runId: string) => string): unknown {
  if (!AgentmaticError.is(thrown) || typeof thrown.details.runId !== "string") return thrown;
  const runId = known(thrown.details.runId);
  const message = thrown.message.replaceAll(thrown.details.runId, () => runId);
  return naming(thrown, { runId }, message);
}

function naming(error: AgentmaticError, ids: Record<string, string>, message: string): AgentmaticError {
  const { code, details, retryAfterMs } = error;
  const known = { details: { ...details, ...ids }, cause: error };
  return new AgentmaticError(code, message, retryAfterMs === undefined ? known : { ...known, retryAfterMs });
}
