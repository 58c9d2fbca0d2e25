import { AgentmaticError } from "../../errors.ts";

/** Refuses a feature that a graph with only a checkpointer cannot provide, because nothing works for it without a caller. */
export function needsAppError(feature: string): AgentmaticError {
  const fix =
    "Remove the checkpointer, list the graph and those that it starts in createApp({ graphs: { graph, child }, store: saver }), await app.start(), and call app.graphs.graph";
  const text = `${feature} needs an app, because a graph with only a checkpointer does no work without a caller. ${fix}. If a run has begun, invoke(null, thread) continues it there.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason: "needs-app" } });
}
