/** Lets a draining worker leave a workflow to the next one. A workflow has no superstep boundary, so it stops before a new task. */
import { AgentmaticError } from "../../../errors.ts";
import { InfrastructureError } from "../../journal/infrastructure-error.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";

export function mustHandOff({ options: { scope, location, within } }: TaskAttempt): boolean {
  return location.plan.functional === true && location.ns === "" && !within && scope.draining();
}

/** Ends the run's attempt once its writes are durable, and returns the reason. */
export async function handOff({ options: { scope } }: TaskAttempt): Promise<InfrastructureError> {
  const reason = new InfrastructureError(new AgentmaticError("Unavailable", "the worker is draining"));
  await scope.journal.flush();
  scope.cancellation.root.stop(reason);
  return reason;
}
