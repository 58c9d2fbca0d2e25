import type { AgentDescription, Plan } from "../execution-plan.ts";

/** `path` has the names of the graphs from the root to the agent. */
type AgentSettings = Pick<AgentDescription, "llm" | "system"> & { readonly path: string };

/** Keeps the list small enough for a catalog entry. */
const maxAgents = 64;

/** Lists the agents of a graph, including its declared subgraphs and the agents that are tools. */
export function listAgentSettings(root: Plan): AgentSettings[] {
  const paths = new Map([[root, root.name]]);
  const agents: AgentSettings[] = [];
  for (const [{ agent, nodes }, path] of paths) {
    if (agent) agents.push({ path, llm: agent.llm, system: agent.system });
    const subgraphs = [...nodes.values()].flatMap(({ subgraph }) => subgraph?.plan ?? []);
    for (const plan of [...subgraphs, ...(agent?.delegates ?? [])]) {
      if (!paths.has(plan)) paths.set(plan, `${path} > ${plan.name}`);
    }
  }
  return agents.slice(0, maxAgents);
}
