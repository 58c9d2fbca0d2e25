/**
 * Resolves the targets of Commands, `Send`s and conditional edges. Each function throws `InvalidGraph` for an unknown
 * target.
 */

import { AgentmaticError } from "../../errors.ts";
import type { SendTask } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { type Branch, END, type Plan } from "../graph/execution-plan.ts";

export function resolveBranchTarget(plan: Plan, from: string, branch: Branch, returned: unknown): string {
  const key = String(returned);
  if (branch.targets && !Object.hasOwn(branch.targets, key)) {
    const allowed = Object.keys(branch.targets).join(", ");
    throw unknownTargetError(plan, from, `its conditional edge returned "${key}"; expected one of: ${allowed}`);
  }
  return branch.targets?.[key] ?? key;
}

/** Validates a target name. Returns false for END, which schedules nothing. */
export function isNodeTarget(plan: Plan, from: string, name: unknown): name is string {
  if (name === END) return false;
  if (typeof name !== "string" || !plan.nodes.has(name)) {
    throw unknownTargetError(plan, from, `cannot route to "${String(name)}", which is not a node of the graph`);
  }
  return true;
}

export function validateSend(plan: Plan, from: string, { node, args, timeout }: SendTask): SendTask {
  if (!plan.nodes.has(node))
    throw unknownTargetError(plan, from, `cannot Send to "${node}", which is not a node of the graph`);
  return timeout ? { node, args, timeout } : { node, args };
}

function unknownTargetError(plan: Plan, node: string, problem: string): AgentmaticError {
  return new AgentmaticError("InvalidGraph", `graph "${plan.name}", node "${node}": ${problem}`, { details: { node } });
}
