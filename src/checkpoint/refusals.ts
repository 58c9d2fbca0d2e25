/** What every saver refuses, in the same words. */
import { AgentmaticError, invalid } from "../errors.ts";
import type { ClaimRequest, Fence } from "./saver.ts";

export function fencedOut({ threadId, epoch }: Fence): AgentmaticError {
  const message = `thread ${threadId}: the claim of epoch ${epoch} is over`;
  return new AgentmaticError("FencedOut", message, { details: { epoch } });
}

/** The result of a write or a renewal whose fence is not in force. */
export function refused(fence: Fence): { ok: false; error: AgentmaticError } {
  return { ok: false, error: fencedOut(fence) };
}

export function stale({ runId, attempt }: ClaimRequest, why: string): AgentmaticError {
  return new AgentmaticError("StaleAttempt", `run ${runId} cannot be claimed for attempt ${attempt}: ${why}`);
}

export function threadBusy(threadId: string, activeRun: string): AgentmaticError {
  return new AgentmaticError("ThreadBusy", `thread ${threadId} has the active run ${activeRun}`);
}

/** P3: throws `ThreadBusy` while a run of the thread is not over. */
export function checkIdle(threadId: string, activeRun: string | null): void {
  if (activeRun === null) return;
  throw threadBusy(threadId, activeRun);
}

/** Throws `InvalidArgument` unless `limit` is a whole number from 1 to `max`. */
export function checkLimit(limit: number, max: number): void {
  if (!Number.isInteger(limit) || limit < 1 || limit > max) throw invalid("limit", `must be from 1 to ${max}`);
}
