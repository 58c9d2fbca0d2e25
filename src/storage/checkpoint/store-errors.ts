/** Errors shared by all savers, so that a failure reads the same on every store. */
import { AgentmaticError, invalid } from "../../errors.ts";
import type { ClaimRequest, Commit, Fence } from "./saver.ts";

export function fencedOut({ threadId, epoch }: Fence): AgentmaticError {
  const message = `Write to thread ${threadId} rejected: the claim at epoch ${epoch} is no longer valid. The run has ended or another worker took it over.`;
  return new AgentmaticError("FencedOut", message, { details: { epoch } });
}

/** The result of a write or lease renewal whose fence is no longer valid. */
export function fencedOutResult(fence: Fence): { ok: false; error: AgentmaticError } {
  return { ok: false, error: fencedOut(fence) };
}

export function staleAttempt({ runId, attempt }: ClaimRequest, why: string): AgentmaticError {
  return new AgentmaticError("StaleAttempt", `run ${runId} cannot be claimed for attempt ${attempt}: ${why}`);
}

export function threadBusy(threadId: string, activeRun: string): AgentmaticError {
  return new AgentmaticError(
    "ThreadBusy",
    `Thread ${threadId} is busy with run ${activeRun}. Wait for that run to finish or cancel it.`,
  );
}

/** Throws `ThreadBusy` if the thread has an unfinished run (P3). */
export function checkIdle(threadId: string, activeRun: string | null): void {
  if (activeRun === null) return;
  throw threadBusy(threadId, activeRun);
}

/** Throws `InvalidArgument` unless `limit` is an integer from 1 to `max`. */
export function checkLimit(limit: number, max: number): void {
  if (!Number.isInteger(limit) || limit < 1 || limit > max)
    throw invalid("limit", `must be an integer from 1 to ${max}, got ${limit}`);
}

/** The commit's fence is valid, but the thread's head is not the commit that it builds on. */
export function commitConflict({ fence, seq }: Pick<Commit, "fence" | "seq">): AgentmaticError {
  const message = `Commit conflict on thread ${fence.threadId}: the latest stored commit is not the expected commit ${seq - 1}. Reload the thread and retry.`;
  return new AgentmaticError("Conflict", message);
}

export function finishOfInactiveRun({ fence, finish }: Pick<Commit, "fence" | "finish">): AgentmaticError {
  return invalid("finish.runId", `${finish?.runId} is not the active run of thread ${fence.threadId}`);
}

export function runNotFound(runId: string): AgentmaticError {
  return new AgentmaticError("NotFound", `Run ${runId} was not found in the store.`);
}

export function runIdReused(runId: string): AgentmaticError {
  return new AgentmaticError(
    "AlreadyExists",
    `runId: ${runId} already exists with a different input. Use a new run ID.`,
  );
}

export function nothingToResume(threadId: string): AgentmaticError {
  const message = `Thread ${threadId} has no checkpoint to resume from. Check the thread's ID, or start it with an input first.`;
  return new AgentmaticError("FailedPrecondition", message);
}

export function revisionConflict(runId: string, revision: number): AgentmaticError {
  const message = `Run ${runId} was modified concurrently and is now at revision ${revision}. Reload it and retry.`;
  return new AgentmaticError("Conflict", message);
}
