import { AgentmaticError } from "../../errors.ts";

/** Ends a stream whose events a failover has taken out of the run's history. Its event IDs now stand for other events. */
export function lostEventsError(runId: string): AgentmaticError {
  const text = `The store has lost steps of run ${runId} that were already streamed, as happens in an asynchronous failover. The run repeats them; join it again from the start.`;
  return new AgentmaticError("DataLoss", text, { details: { reason: "store-rolled-back" } });
}
