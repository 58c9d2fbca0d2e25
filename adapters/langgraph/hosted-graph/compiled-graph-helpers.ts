/** The type of a compiled LangGraph.js graph, with helpers to copy one and to list its channels. */
import type { Pregel } from "@langchain/langgraph";
import { END } from "../../../src/engine/graph/execution-plan.ts";

// biome-ignore lint/suspicious/noExplicitAny: the adapter accepts graphs with any node, state and context types
export type CompiledLangGraph = Pregel<any, any, any, any, any, any>;

/** Returns a copy of the graph with some properties replaced. The original may be serving other runs. */
export function copyGraph(
  graph: CompiledLangGraph,
  overrides: Partial<Pick<CompiledLangGraph, "checkpointer" | "channels">>,
): CompiledLangGraph {
  return Object.assign(graph.withConfig({}), graph, overrides);
}

/** Names the channels of the graph's state. A state that is one value, as in an entrypoint, has the channel END. */
export function stateChannels({ streamChannelsAsIs: names }: CompiledLangGraph): readonly string[] {
  return Array.isArray(names) ? (names as string[]) : [END];
}

export function outputChannels({ outputChannels: names }: CompiledLangGraph): readonly string[] {
  return Array.isArray(names) ? (names as string[]) : [END];
}

/** Returns the prototype that defines a private method, which all graphs of the same copy of LangGraph.js share. */
export function findPrototype<Methods>(graph: CompiledLangGraph, method: keyof Methods): Methods | undefined {
  let prototype = Object.getPrototypeOf(graph);
  while (prototype && !Object.hasOwn(prototype, method)) prototype = Object.getPrototypeOf(prototype);
  return prototype ?? undefined;
}

/** Returns undefined for a subgraph that its node calls without declaring it in `subgraphs`. */
export async function findSubgraph(compiled: CompiledLangGraph, ns: string): Promise<CompiledLangGraph | undefined> {
  const nodes = ns.split("|").filter((part) => !/^\d+$/.test(part));
  const path = nodes.map((part) => part.split(":")[0]).join("|");
  for await (const [name, graph] of compiled.getSubgraphsAsync(path, true)) if (name === path) return graph;
  return undefined;
}

export function deltaChannelNames({ channels }: CompiledLangGraph): string[] {
  return Object.keys(channels).filter((name) => channels[name].lc_graph_name === "DeltaChannel");
}
