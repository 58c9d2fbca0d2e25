/** Describes a LangGraph.js graph for the assistant routes of the LangGraph API. */
import {
  describeChannels,
  type GraphInspector,
} from "../../../../src/server/langgraph-api/graphs/served-graph-inspector.ts";
import { type CompiledLangGraph, stateChannels } from "../compiled-graph-helpers.ts";

export function describeForAssistantApi(graph: CompiledLangGraph): GraphInspector {
  return {
    draw: async (xray) => (await graph.getGraphAsync({ xray } as never)).toJSON(),
    async schemas() {
      const declared = await import("@langchain/langgraph/zod/schema");
      const channels = stateChannels(graph);
      return {
        input: describeChannels(channels, () => declared.getInputTypeSchema(graph)),
        output: describeChannels([graph.outputChannels].flat().map(String), () => declared.getOutputTypeSchema(graph)),
        state: describeChannels(channels, () => declared.getStateTypeSchema(graph)),
        context: describeChannels([], () => declared.getConfigTypeSchema(graph)),
      };
    },
    async subgraphs() {
      const found: [string, GraphInspector][] = [];
      for await (const [name, subgraph] of graph.getSubgraphsAsync())
        found.push([name, describeForAssistantApi(subgraph as CompiledLangGraph)]);
      return found;
    },
  };
}
