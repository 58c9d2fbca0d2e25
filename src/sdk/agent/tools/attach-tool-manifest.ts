/** Records an agent's tool names and approval settings in its plan, so that callers and workers can compare theirs. */
import { anyTool, createToolManifest } from "../../../engine/graph/compiler/tool-manifest.ts";
import type { ApprovalMode, Plan } from "../../../engine/graph/execution-plan.ts";
import type { Tool } from "./tool.ts";

/** Adds an agent's own tools to the manifest of its plan. They are undefined if each run loads its own. */
export function attachToolManifest(plan: Plan, tools: readonly Tool[] | undefined): Plan {
  const own = { name: plan.name, tools: tools?.flatMap(approvalRulesOf) ?? [[anyTool, "never"] as const] };
  return { ...plan, tools: createToolManifest([own], plan.tools ? [["", plan.tools]] : []) };
}

/** Staff approval is a second rule, which leaves the fingerprints of other tools as they were. */
function approvalRulesOf(tool: Tool): (readonly [name: string, mode: ApprovalMode])[] {
  const rule = [tool.name, approvalModeOf(tool)] as const;
  return tool.approver === "staff" ? [rule, [tool.name, "staff"]] : [rule];
}

function approvalModeOf({ approval }: Tool): ApprovalMode {
  if (typeof approval === "function") return "conditional";
  return approval ? "always" : "never";
}
