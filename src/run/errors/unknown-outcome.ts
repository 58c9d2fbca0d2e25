import { AgentmaticError } from "../../errors.ts";

export const unknownOutcomeReason = "outcome-unknown";

/** Whether a task with one attempt was cut off or timed out. The error of a subgraph, child or run around the task keeps the reason. */
export function isUnknownOutcome(thrown: unknown): thrown is AgentmaticError {
  return AgentmaticError.is(thrown) && thrown.details.reason === unknownOutcomeReason;
}
