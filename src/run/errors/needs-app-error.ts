import { AgentmaticError } from "../../errors.ts";

/** Ends a message about a missing store. A workflow has no `compile`, so the advice starts with what fits both kinds. */
export const addStoreAdvice = "call it through createApp({ graphs, store }), or give it a checkpointer";

/** Refuses a feature that a graph with only a checkpointer cannot provide, because nothing works for it without a caller. */
export function needsAppError(feature: string): AgentmaticError {
  const fix =
    "Remove the checkpointer, list the definition and those that it starts in createApp({ graphs: { main, child }, store: saver }), await app.start(), and call app.graphs.main";
  const text = `${feature} needs an app, because a workflow or graph with only a checkpointer does no work without a caller. ${fix}. If a run has begun, invoke(null, thread) continues it there.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason: "needs-app" } });
}
