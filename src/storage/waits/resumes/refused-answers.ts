import { AgentmaticError } from "../../../errors.ts";

export function staleAnswerError(): AgentmaticError {
  const text =
    "Cannot resume: the interrupt was already answered or replaced, or did not exist yet. Read the thread's pending interrupts, and answer again.";
  return new AgentmaticError("FailedPrecondition", text, { details: { field: "resume", reason: "stale-answer" } });
}

export function cancelledError(runId: string): AgentmaticError {
  const text = `Cannot resume: run ${runId} was cancelled. Retry that run, or send new input.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { field: "resume", reason: "cancelled" } });
}
