import type { AgentDescription, Plan } from "../execution-plan.ts";

/** `path` has the names of the graphs from the root to the agent. */
type AgentSettings = Pick<AgentDescription, "llm" | "system"> & { readonly path: string };

/** Keeps the list small enough for a catalog entry. */
const maxAgents = 64;

/** Lists the agents of a graph, including its declared subgraphs and the agents that are tools. */
export function listAgentSettings(root: Plan): AgentSettings[] {
  return [...listPlanPaths(root)]
    .flatMap(([{ agent }, path]) => (agent ? { path, llm: agent.llm, system: agent.system } : []))
    .slice(0, maxAgents);
}

/** Returns a graph, its declared subgraphs and the agents that are tools, each with the path that leads to it. */
export function listPlanPaths(root: Plan): ReadonlyMap<Plan, string> {
  const paths = new Map([[root, root.name]]);
  for (const [{ agent, nodes }, path] of paths) {
    const subgraphs = [...nodes.values()].flatMap(({ subgraph }) => subgraph?.plan ?? []);
    for (const plan of [...subgraphs, ...(agent?.delegates ?? [])]) {
      if (!paths.has(plan)) paths.set(plan, `${path} > ${plan.name}`);
    }
  }
  return paths;
}
