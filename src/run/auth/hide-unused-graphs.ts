/** A graph's nodes and edges may reveal what was built for another tenant, so a tenant sees only those of graphs it has run. */
import { AgentmaticError } from "../../errors.ts";
import type { RunsApi } from "../api/runs-api.ts";
import type { GraphDescription } from "../api/timeline-and-graph-api.ts";

/** Keeps what is needed to submit a run of each graph: its name, version and inputs. */
export async function hideUnusedGraphs(
  runs: RunsApi,
  tenant: string,
  graphs: readonly GraphDescription[],
): Promise<GraphDescription[]> {
  const used = new Set<string>();
  // One at a time, because a store without an index reads the tenant's runs for each search.
  for (const name of new Set(graphs.map(({ name }) => name))) if (await hasRun(runs, tenant, name)) used.add(name);
  return graphs.map((graph) => (used.has(graph.name) ? graph : withoutStructure(graph)));
}

export async function hasRun(runs: RunsApi, tenant: string, graph: string): Promise<boolean> {
  try {
    return (await runs.searchRuns?.({ tenant, graph, limit: 1 }))?.runs.length === 1;
  } catch (thrown) {
    // The tenant has more runs than such a store can search.
    if (AgentmaticError.is(thrown, "FailedPrecondition")) return false;
    throw thrown;
  }
}

function withoutStructure({ name, version, current, pending, retired, inputs }: GraphDescription): GraphDescription {
  return {
    name,
    version,
    current,
    ...(pending && { pending }),
    ...(retired && { retired }),
    inputs,
    nodes: [],
    edges: [],
  };
}
