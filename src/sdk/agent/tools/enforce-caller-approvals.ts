/** Enforces the approval settings of the release that submitted a run, on a worker whose own differ. */

import { anyTool } from "../../../engine/graph/compiler/tool-manifest.ts";
import type { ApprovalMode, ToolManifest } from "../../../engine/graph/execution-plan.ts";
import { AgentmaticError } from "../../../errors.ts";
import type { Tool } from "./tool.ts";

/**
 * Returns the stricter of the tool's approval setting and the caller's. They differ when a run outlives the release that
 * submitted it. The caller's approval function is not available then, so a tool without one of its own always asks.
 *
 * @throws `NotFound` if the caller's agent does not have the tool.
 */
export function effectiveApproval(tool: Tool, agent: string, caller: ToolManifest | undefined): Tool["approval"] {
  if (!caller) return tool.approval;
  const modes = callerModes(tool, agent, caller);
  if (caller.agents.some(({ name }) => name === agent) && modes.length === 0) {
    const message = `Tool "${tool.name}" is not available in this run: the release that started the run does not have it.`;
    throw new AgentmaticError("NotFound", message);
  }
  if (modes.includes("always")) return true;
  return tool.approval || modes.includes("conditional");
}

/** Whether this release or the caller's leaves the tool's approvals to staff. */
export function needsStaff(tool: Tool, agent: string, caller: ToolManifest | undefined): boolean {
  return tool.approver === "staff" || (caller !== undefined && callerModes(tool, agent, caller).includes("staff"));
}

export function callerModes(tool: Pick<Tool, "name">, agent: string, caller: ToolManifest): ApprovalMode[] {
  const definitions = caller.agents.filter(({ name }) => name === agent);
  // An unknown agent may have been renamed, so the settings of all the caller's agents apply to it.
  return (definitions.length > 0 ? definitions : caller.agents)
    .flatMap(({ tools }) => {
      const rules = tools.filter(([name]) => name === tool.name);
      return rules.length > 0 ? rules : tools.filter(([name]) => name === anyTool);
    })
    .map(([, mode]) => mode);
}
