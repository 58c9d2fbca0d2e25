import { unwrapNodeError } from "../../../engine/policy/error-classification.ts";
import { AgentmaticError } from "../../../errors.ts";
import { readProperty } from "../../../util/read-property.ts";

/** The `details.reason` of the error that fails a run when its MCP session cannot be restored. */
const sessionLost = "mcp-session-lost";

export function sessionLostError(explanation: string, cause: unknown): AgentmaticError {
  return new AgentmaticError("Unavailable", `The MCP session was lost; ${explanation}`, {
    cause,
    details: { reason: sessionLost },
  });
}

/** The model cannot repair a lost session, and reporting it as a tool result would hide the outage from operators. */
export function isSessionLostError(thrown: unknown): boolean {
  return readProperty(readProperty(unwrapNodeError(thrown), "details"), "reason") === sessionLost;
}
