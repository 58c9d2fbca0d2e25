import { AgentmaticError } from "../../errors.ts";

/**
 * Throws `PermissionDenied` for a kind of graph that only a backend may call, whichever protocol an end user comes through. A turn takes the
 * IDs of its user and chat from its input, which its route has checked.
 */
export function checkEndUserGraph(name: string, { isTurn }: { readonly isTurn?: boolean }): void {
  if (!isTurn) return;
  const text = `graph: an end user cannot call the turn "${name}", because it trusts its input. Call it from your route, with a backend's credentials.`;
  throw new AgentmaticError("PermissionDenied", text, { details: { field: "graph" } });
}
