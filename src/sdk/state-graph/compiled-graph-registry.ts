/** Finds graphs by name for child runs that execute in this process. On a cluster, workers say which graphs they serve. */
import type { Plan } from "../../engine/graph/execution-plan.ts";

const maxGraphs = 256;
const plans: Map<string, Plan> = new Map();

/** The graph that was compiled last under a name replaces earlier ones. */
export function registerPlan(plan: Plan): void {
  if (plan.name === "graph") return;
  plans.delete(plan.name);
  plans.set(plan.name, plan);
  if (plans.size > maxGraphs) plans.delete(plans.keys().next().value!);
}

export function findPlan(name: string): Plan | undefined {
  return plans.get(name);
}
