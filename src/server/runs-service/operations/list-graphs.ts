import type { GraphDescription } from "../../../run/api/timeline-and-graph-api.ts";
import { type CatalogEntry, eachCatalogEntry, type GraphOutline } from "../../../run/versions/graph-version-catalog.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";

/** Lists the graph versions in the catalog, by name and then in deployment order. */
export async function listGraphs(saver: Saver): Promise<GraphDescription[]> {
  const graphs = new Map<string, GraphDescription>();
  for (const store of saver.zones?.values() ?? [saver]) {
    for await (const entry of eachCatalogEntry(store)) {
      if (entry.name !== undefined) graphs.set(`${entry.name}@${entry.version}`, describe(entry.name, entry));
    }
  }
  return [...graphs.values()].sort((a, b) => a.name.localeCompare(b.name));
}

function describe(
  name: string,
  { version, current, pending, retired, parts = [], outline, subgraphs, agent }: CatalogEntry,
): GraphDescription {
  // An agent has a node for background tasks even if it defines none. Its outline leaves that node out.
  const isDefined = (node: string) => !agent || !outline || outline.edges.some((edge) => edge.includes(node));
  return {
    name,
    version,
    current: current === true,
    ...(pending && { pending }),
    ...(retired && { retired }),
    nodes: parts
      .filter(({ kind, path }) => kind === "node" && path === "")
      .map((part) => part.name)
      .filter(isDefined),
    edges: describeEdges(outline?.edges ?? []),
    inputs: outline?.inputs ?? [],
    ...(subgraphs && { subgraphs: subgraphs.map(({ path, edges }) => ({ path, edges: describeEdges(edges) })) }),
  };
}

function describeEdges(edges: GraphOutline["edges"]): GraphDescription["edges"] {
  return edges.map(([source, target, conditional]) => ({ source, target, conditional }));
}
