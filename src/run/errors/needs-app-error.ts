import { AgentmaticError } from "../../errors.ts";

/** Refuses a feature that a graph with only a checkpointer cannot provide, because nothing works for it without a caller. */
export function needsAppError(feature: string): AgentmaticError {
  const text = `${feature} needs an app, because a graph with only a checkpointer does no work without a caller. Remove the checkpointer, and call app.graphs.graph after: const app = createApp({ graphs: { graph }, store: saver }); await app.start();`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason: "needs-app" } });
}
